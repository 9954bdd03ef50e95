package main

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

func franzClient(job driver.Job, options ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(options, kgo.SeedBrokers(job.Brokers...), kgo.DialTLSConfig(tlsConfig(job)),
		kgo.DialTimeout(driver.Timeout), kgo.RequestTimeoutOverhead(driver.Timeout))...)
}

func franzProduce(job driver.Job) error {
	codecs := map[string]kgo.CompressionCodec{"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(),
		"snappy": kgo.SnappyCompression(), "lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression()}
	options := []kgo.Opt{kgo.ProducerBatchCompression(codecs[job.Compression])}
	if !job.Idempotent {
		options = append(options, kgo.DisableIdempotentWrite())
	}
	c, err := franzClient(job, options...)
	if err != nil {
		return err
	}
	defer c.Close()
	for number, r := range driver.Input() {
		c.Produce(context.Background(), &kgo.Record{Topic: job.Topic, Key: r.Key, Value: r.Value,
			Headers: driver.Headers[kgo.RecordHeader](r.Headers), Timestamp: time.UnixMilli(r.TimeMs)},
			func(r *kgo.Record, err error) { driver.PrintAnswer(number, r.Offset, err) })
	}
	return c.Flush(context.Background())
}

func franzConsume(job driver.Job) error { return franzRead(job) }

func franzJoin(job driver.Job) error {
	return franzRead(job, kgo.ConsumerGroup(job.Topic), kgo.SessionTimeout(driver.SessionTimeout),
		kgo.HeartbeatInterval(driver.Interval), kgo.AutoCommitInterval(driver.Interval), kgo.FetchMaxWait(time.Second))
}

func franzRead(job driver.Job, options ...kgo.Opt) error {
	c, err := franzClient(job, append(options, kgo.ConsumeTopics(job.Topic))...)
	if err != nil {
		return err
	}
	for {
		fetches := c.PollFetches(context.Background())
		driver.PrintError(fetches.Err())
		for r := range fetches.RecordsAll() {
			driver.PrintRead(r.Partition, r.Offset, driver.Record{Key: r.Key, Value: r.Value,
				Headers: driver.Headers[driver.Header](r.Headers), TimeMs: r.Timestamp.UnixMilli()})
		}
	}
}

func franzTransact(job driver.Job) error {
	c, err := franzClient(job, kgo.TransactionalID(job.Topic))
	if err != nil {
		return err
	}
	return c.BeginTransaction()
}
