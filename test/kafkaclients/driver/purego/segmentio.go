package main

import (
	"context"
	"time"

	"github.com/segmentio/kafka-go"

	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

func segmentioProduce(job driver.Job) error {
	transport := &kafka.Transport{TLS: tlsConfig(job)}
	w := &kafka.Writer{Addr: kafka.TCP(job.Brokers...), Topic: job.Topic, RequiredAcks: kafka.RequireAll, Async: true,
		Transport: transport,
		Completion: func(messages []kafka.Message, err error) {
			for _, m := range messages {
				driver.PrintAnswer(m.WriterData.(int), m.Offset, err)
			}
		}}
	if !job.Defaults {
		transport.DialTimeout = driver.Timeout
		w.MaxAttempts = driver.Retries
		w.ReadTimeout = driver.Timeout
		w.WriteTimeout = driver.Timeout
		w.BatchTimeout = 50 * time.Millisecond
	}

	if err := w.Compression.UnmarshalText([]byte(job.Compression)); err != nil {
		return err
	}

	for number, r := range driver.Input() {
		err := w.WriteMessages(context.Background(), kafka.Message{Key: r.Key, Value: r.Value,
			Headers: driver.Headers[kafka.Header](r.Headers), Time: time.UnixMilli(r.TimeMs), WriterData: number})
		if err != nil {
			driver.PrintAnswer(number, 0, err)
		}
	}
	return w.Close()
}

func segmentioRead(job driver.Job) error {
	config := kafka.ReaderConfig{Brokers: job.Brokers, Topic: job.Topic, Dialer: &kafka.Dialer{TLS: tlsConfig(job)}}
	if !job.Defaults {
		config.MaxWait = 2 * time.Second
		config.Dialer.Timeout = driver.Timeout
		config.SessionTimeout = driver.SessionTimeout
		config.HeartbeatInterval = driver.Interval
		config.CommitInterval = driver.Interval
	}
	if job.Action == driver.Join {
		config.GroupID = job.Topic
	}

	r := kafka.NewReader(config)
	for {
		m, err := r.FetchMessage(context.Background())
		if err != nil {
			driver.PrintError(err)
			continue
		}

		driver.PrintRead(int32(m.Partition), m.Offset, driver.Record{Key: m.Key, Value: m.Value,
			Headers: driver.Headers[driver.Header](m.Headers), TimeMs: m.Time.UnixMilli()})
		if job.Action == driver.Join {
			driver.PrintError(r.CommitMessages(context.Background(), m))
		}
	}
}
