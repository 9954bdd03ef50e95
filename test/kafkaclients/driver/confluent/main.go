//go:build cgo

// Confluent is the driver for confluent-kafka-go, which contains a current librdkafka.
package main

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

func main() {
	driver.Run(map[string]func(driver.Job) error{driver.Produce: produce, driver.Consume: read, driver.Join: read,
		driver.Transact: transact, driver.Transform: transform})
}

func config(job driver.Job) *kafka.ConfigMap {
	c := kafka.ConfigMap{"go.events.channel.size": 1000}
	for key, value := range job.Librdkafka {
		c[key] = value
	}
	return &c
}

func message(topic string, r driver.Record) *kafka.Message {
	return &kafka.Message{TopicPartition: kafka.TopicPartition{Topic: &topic}, Key: r.Key, Value: r.Value,
		Headers: driver.Headers[kafka.Header](r.Headers), Timestamp: time.UnixMilli(r.TimeMs)}
}

func produce(job driver.Job) error {
	p, err := kafka.NewProducer(config(job))
	if err != nil {
		return err
	}

	var printer, unanswered sync.WaitGroup
	defer printer.Wait()
	defer p.Close()

	printer.Go(func() {
		for event := range p.Events() {
			switch e := event.(type) {
			case *kafka.Message:
				driver.PrintAnswer(e.Opaque.(int), int64(e.TopicPartition.Offset), e.TopicPartition.Error)
				unanswered.Done()
			case kafka.Error:
				driver.PrintError(e)
			}
		}
	})

	for number, r := range driver.Input() {
		unanswered.Add(1)
		m := message(job.Topic, r)
		m.Opaque = number
		if job.Defaults {
			m.TopicPartition.Partition = kafka.PartitionAny
		}

		if err := p.Produce(m, nil); err != nil {
			return err
		}
	}

	unanswered.Wait()
	return nil
}

func read(job driver.Job) error {
	c, err := kafka.NewConsumer(config(job))
	if err != nil {
		return err
	}

	if job.Action == driver.Join {
		err = c.Subscribe(cmp.Or(job.Regex, job.Topic), nil)
	} else {
		var all []kafka.TopicPartition
		for partition := range job.LastPartition + 1 {
			all = append(all, kafka.TopicPartition{Topic: &job.Topic, Partition: partition, Offset: kafka.OffsetBeginning})
		}
		err = c.Assign(all)
	}

	if err != nil {
		return err
	}

	ctx := driver.UntilInputEnds()
	for ctx.Err() == nil {
		m, err := c.ReadMessage(driver.Interval)
		if e, ok := errors.AsType[kafka.Error](err); ok && e.IsTimeout() {
			continue
		}
		if err != nil {
			driver.PrintError(err)
			continue
		}
		driver.PrintRead(m.TopicPartition.Partition, int64(m.TopicPartition.Offset), driver.Record{Key: m.Key,
			Value: m.Value, Headers: driver.Headers[driver.Header](m.Headers), TimeMs: m.Timestamp.UnixMilli()})
	}

	return c.Close()
}

func transact(job driver.Job) error {
	p, err := kafka.NewProducer(config(job))
	if err != nil {
		return err
	}

	ctx := context.Background()
	if err := p.InitTransactions(ctx); err != nil {
		return err
	}

	group, err := kafka.NewTestConsumerGroupMetadata(job.Topic)
	if err != nil {
		return err
	}

	return driver.Transactor{
		Begin: p.BeginTransaction,
		Write: func(r driver.Record) (int64, error) {
			answer := make(chan kafka.Event, 1)
			if err := p.Produce(message(job.Topic, r), answer); err != nil {
				return 0, err
			}
			at := (<-answer).(*kafka.Message).TopicPartition
			return int64(at.Offset), at.Error
		},
		AddOffset: func(offset int64) error {
			return p.SendOffsetsToTransaction(ctx, []kafka.TopicPartition{{Topic: &job.Topic, Offset: kafka.Offset(offset)}},
				group)
		},
		End: func(commit bool) error {
			if commit {
				return p.CommitTransaction(ctx)
			}
			return p.AbortTransaction(ctx)
		},
	}.Run()
}
