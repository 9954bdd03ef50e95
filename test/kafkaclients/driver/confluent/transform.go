//go:build cgo

package main

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

// transformer follows librdkafka's advice: repeat a call after a retriable error, abort if the error asks for it, and
// end after any other.
type transformer struct {
	topic    string
	consumer *kafka.Consumer
	producer *kafka.Producer
	group    *kafka.ConsumerGroupMetadata // as it was when the partitions were assigned
	inputs   []driver.Place               // of the current assignment, and in no transaction yet
}

func transform(job driver.Job) (err error) {
	t := &transformer{topic: job.Topic}
	if t.producer, err = kafka.NewProducer(config(job)); err != nil {
		return err
	}

	go func() {
		for range t.producer.Events() { // the calls return the errors that matter
		}
	}()

	if err := repeat(t.producer.InitTransactions); err != nil {
		return err
	}
	if t.consumer, err = kafka.NewConsumer(config(job)); err != nil {
		return err
	}

	err = t.consumer.Subscribe(job.Topic, func(c *kafka.Consumer, event kafka.Event) (err error) {
		if revoked, ok := event.(kafka.RevokedPartitions); ok {
			t.dropInputs(revoked.Partitions)
		}
		t.group, err = c.GetConsumerGroupMetadata()
		return err
	})
	if err != nil {
		return err
	}
	return driver.Transformer{Poll: t.poll, Begin: t.producer.BeginTransaction, Write: t.write, End: t.end}.Run(job)
}

// dropInputs keeps the inputs of other partitions, because the consumer protocol does not deliver those again.
func (t *transformer) dropInputs(revoked []kafka.TopicPartition) {
	for _, p := range revoked {
		t.inputs = slices.DeleteFunc(t.inputs, func(in driver.Place) bool { return in.Partition == p.Partition })
	}
}

func repeat(call func(context.Context) error) error {
	for {
		err := call(context.Background())
		if e, ok := errors.AsType[kafka.Error](err); !ok || !e.IsRetriable() {
			return err
		}
	}
}

func (t *transformer) poll() ([]driver.Place, error) {
	t.inputs = nil
	for waitMs := 100; len(t.inputs) < driver.InputsMax; waitMs = 0 {
		switch e := t.consumer.Poll(waitMs).(type) {
		case *kafka.Message:
			t.inputs = append(t.inputs, driver.Place{Partition: e.TopicPartition.Partition,
				Offset: int64(e.TopicPartition.Offset)})
		case kafka.Error:
			if e.IsFatal() {
				return nil, e
			}
		case nil:
			return t.inputs, nil
		}
	}

	return t.inputs, nil
}

func (t *transformer) write(outputs []driver.Output) (err error) {
	answers := make(chan kafka.Event, len(outputs))
	for _, o := range outputs {
		m := &kafka.Message{TopicPartition: kafka.TopicPartition{Topic: &o.Topic, Partition: o.Partition},
			Value: []byte(o.Value)}
		if err := t.producer.Produce(m, answers); err != nil {
			return err
		}
	}

	for range outputs {
		err = cmp.Or(err, (<-answers).(*kafka.Message).TopicPartition.Error)
	}
	return err
}

// sendOffsets gives up after a minute, with an error that ends the worker. If the group's coordinator has left the
// metadata, librdkafka can wait for it for ever, and ignores the timeout (its issues 5511 and 5456).
func (t *transformer) sendOffsets(offsets []kafka.TopicPartition) error {
	done := make(chan error, 1)
	go func() {
		done <- repeat(func(ctx context.Context) error { return t.producer.SendOffsetsToTransaction(ctx, offsets, t.group) })
	}()

	select {
	case err := <-done:
		return err
	case <-time.After(time.Minute):
		return errors.New("SendOffsetsToTransaction hangs")
	}
}

// end also adds the offsets to a transaction that it is going to abort.
func (t *transformer) end(inputs []driver.Place, commit bool) (bool, error) {
	first := map[int32]kafka.TopicPartition{}
	next := map[int32]kafka.TopicPartition{}
	for _, in := range inputs {
		at := kafka.TopicPartition{Topic: &t.topic, Partition: in.Partition, Offset: kafka.Offset(in.Offset)}
		if _, ok := first[in.Partition]; !ok {
			first[in.Partition] = at
		}
		at.Offset++
		next[in.Partition] = at
	}

	err := t.sendOffsets(slices.Collect(maps.Values(next)))
	if err == nil && commit {
		if err = repeat(t.producer.CommitTransaction); err == nil {
			return true, nil
		}
	}

	if e, ok := errors.AsType[kafka.Error](err); err != nil && (!ok || !e.TxnRequiresAbort()) {
		return false, err
	}

	driver.PrintError(err)
	if err := repeat(t.producer.AbortTransaction); err != nil {
		return false, err
	}

	sought, err := t.consumer.SeekPartitions(slices.Collect(maps.Values(first)))
	for _, at := range sought {
		err = cmp.Or(err, at.Error)
	}
	return false, err
}
