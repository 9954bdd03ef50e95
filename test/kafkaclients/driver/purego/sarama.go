package main

import (
	"context"
	"sync"
	"time"

	"github.com/IBM/sarama"

	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

func saramaConfig(job driver.Job) *sarama.Config {
	c := sarama.NewConfig()
	c.Net.TLS.Enable, c.Net.TLS.Config = true, tlsConfig(job)
	c.Producer.Return.Successes = true
	c.Consumer.Offsets.Initial = sarama.OffsetOldest
	if job.Defaults {
		return c
	}

	c.Net.DialTimeout = driver.Timeout
	c.Net.ReadTimeout = driver.Timeout
	c.Net.WriteTimeout = driver.Timeout
	c.Net.MaxOpenRequests = 1
	c.Metadata.Retry.Max, c.Producer.Retry.Max = driver.Retries, driver.Retries
	c.Producer.RequiredAcks = sarama.WaitForAll
	c.Producer.Idempotent = job.Idempotent
	c.Consumer.Offsets.AutoCommit.Interval = driver.Interval
	c.Consumer.Group.Session.Timeout = driver.SessionTimeout
	c.Consumer.Group.Heartbeat.Interval = driver.Interval
	if job.ReadCommitted {
		c.Consumer.IsolationLevel = sarama.ReadCommitted
	}
	return c
}

func saramaMessage(job driver.Job, r driver.Record) *sarama.ProducerMessage {
	m := &sarama.ProducerMessage{Topic: job.Topic, Key: sarama.ByteEncoder(r.Key), Value: sarama.ByteEncoder(r.Value),
		Timestamp: time.UnixMilli(r.TimeMs)}
	for _, h := range r.Headers {
		m.Headers = append(m.Headers, sarama.RecordHeader{Key: []byte(h.Key), Value: h.Value})
	}
	return m
}

func saramaProduce(job driver.Job) error {
	config := saramaConfig(job)
	if err := config.Producer.Compression.UnmarshalText([]byte(job.Compression)); err != nil {
		return err
	}

	p, err := sarama.NewAsyncProducer(job.Brokers, config)
	if err != nil {
		return err
	}

	var unanswered sync.WaitGroup
	go func() {
		for m := range p.Successes() {
			driver.PrintAnswer(m.Metadata.(int), m.Offset, nil)
			unanswered.Done()
		}
	}()

	go func() {
		for e := range p.Errors() {
			driver.PrintAnswer(e.Msg.Metadata.(int), 0, e.Err)
			unanswered.Done()
		}
	}()

	for number, r := range driver.Input() {
		m := saramaMessage(job, r)
		m.Metadata = number
		unanswered.Add(1)
		p.Input() <- m
	}

	unanswered.Wait() // an idempotent producer that is closed drops the batches that it would retry
	return p.Close()
}

func saramaConsume(job driver.Job) error {
	c, err := sarama.NewConsumer(job.Brokers, saramaConfig(job))
	if err != nil {
		return err
	}

	for retry := time.Tick(driver.Interval); ; <-retry { // sarama leaves it to the program to wait for an election here
		partition, err := c.ConsumePartition(job.Topic, 0, sarama.OffsetOldest)
		if err != nil {
			driver.PrintError(err)
			continue
		}
		for m := range partition.Messages() {
			saramaPrint(m)
		}
		return nil
	}
}

func saramaJoin(job driver.Job) error {
	group, err := sarama.NewConsumerGroup(job.Brokers, job.Topic, saramaConfig(job))
	if err != nil {
		return err
	}
	for retry := time.Tick(driver.Interval); ; <-retry { // Consume returns at every rebalance
		driver.PrintError(group.Consume(context.Background(), []string{job.Topic}, saramaMember{}))
	}
}

type saramaMember struct{}

func (saramaMember) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (saramaMember) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (saramaMember) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for m := range claim.Messages() {
		saramaPrint(m)
		session.MarkMessage(m, "")
	}
	return nil
}

func saramaPrint(m *sarama.ConsumerMessage) {
	r := driver.Record{Key: m.Key, Value: m.Value, TimeMs: m.Timestamp.UnixMilli()}
	for _, h := range m.Headers {
		r.Headers = append(r.Headers, driver.Header{Key: string(h.Key), Value: h.Value})
	}
	driver.PrintRead(m.Partition, m.Offset, r)
}

func saramaTransact(job driver.Job) error {
	config := saramaConfig(job)
	config.Producer.Transaction.ID = job.Topic
	config.Producer.Transaction.Timeout = driver.Timeout
	config.Metadata.Retry = sarama.NewConfig().Metadata.Retry
	p, err := sarama.NewSyncProducer(job.Brokers, config)
	if err != nil {
		return err
	}

	config.Producer.Transaction.Retry.Max = driver.Retries // only now, because sarama also retries a denial
	return driver.Transactor{
		Begin: p.BeginTxn,
		Write: func(r driver.Record) (int64, error) {
			_, offset, err := p.SendMessage(saramaMessage(job, r))
			return offset, err
		},
		AddOffset: func(offset int64) error {
			return p.AddOffsetsToTxn(map[string][]*sarama.PartitionOffsetMetadata{job.Topic: {{Offset: offset}}}, job.Topic)
		},
		End: func(commit bool) error {
			if commit {
				return p.CommitTxn()
			}
			return p.AbortTxn()
		},
	}.Run()
}
