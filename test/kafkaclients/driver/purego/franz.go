package main

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

func franzClient(job driver.Job, options ...kgo.Opt) (*kgo.Client, error) {
	options = append(options, kgo.SeedBrokers(job.Brokers...), kgo.DialTLSConfig(tlsConfig(job)))
	if !job.Defaults && !job.Strict {
		options = append(options, kgo.DialTimeout(driver.Timeout), kgo.RequestTimeoutOverhead(driver.Timeout))
	}
	return kgo.NewClient(options...)
}

func franzRecord(job driver.Job, r driver.Record) *kgo.Record {
	return &kgo.Record{Topic: job.Topic, Key: r.Key, Value: r.Value,
		Headers: driver.Headers[kgo.RecordHeader](r.Headers), Timestamp: time.UnixMilli(r.TimeMs)}
}

// franzProducer returns the options of a producer without transactions.
func franzProducer(job driver.Job) []kgo.Opt {
	if job.Defaults {
		return nil
	}

	codecs := map[string]kgo.CompressionCodec{"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(),
		"snappy": kgo.SnappyCompression(), "lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression()}
	options := []kgo.Opt{kgo.ProducerBatchCompression(codecs[job.Compression])}
	if !job.Idempotent {
		options = append(options, kgo.DisableIdempotentWrite())
	}
	return options
}

func franzProduce(job driver.Job) error {
	if job.EachInTransaction {
		return franzProduceInTransactions(job)
	}

	c, err := franzClient(job, franzProducer(job)...)
	if err != nil {
		return err
	}
	defer c.Close()

	for number, r := range driver.Input() {
		c.Produce(context.Background(), franzRecord(job, r),
			func(r *kgo.Record, err error) { driver.PrintAnswer(number, r.Offset, err) })
	}
	return c.Flush(context.Background())
}

// franzProduceInTransactions acknowledges a record once its transaction is committed. After an error it aborts, as the
// library asks, and goes on with the next record.
func franzProduceInTransactions(job driver.Job) error {
	c, err := franzClient(job, kgo.TransactionalID(job.Topic))
	if err != nil {
		return err
	}
	defer c.Close()

	ctx := context.Background()
	for number, r := range driver.Input() {
		record := franzRecord(job, r)
		err := c.BeginTransaction()
		if err == nil {
			err = c.ProduceSync(ctx, record).FirstErr()
		}
		if err == nil {
			err = c.EndTransaction(ctx, kgo.TryCommit)
		}

		driver.PrintAnswer(number, record.Offset, err)
		if err != nil {
			driver.PrintError(c.EndTransaction(ctx, kgo.TryAbort))
		}
	}
	return nil
}

func franzConsume(job driver.Job) error {
	options := []kgo.Opt{kgo.Rack(job.Rack)}
	if job.Strict {
		// By default franz-go resets to about where it was, which a test might not notice.
		options = append(options, kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()),
			kgo.ConsumeResetOffset(kgo.NoResetOffset()))
	}

	return franzRead(job, options...)
}

func franzJoin(job driver.Job) error {
	if job.Defaults {
		return franzRead(job, kgo.ConsumerGroup(job.Topic))
	}
	if job.ShareGroup {
		return franzRead(job, kgo.ShareGroup(job.Topic))
	}
	return franzRead(job, append(franzMember(job), kgo.AutoCommitInterval(driver.Interval))...)
}

// franzMember returns the options of a member of the job's group.
func franzMember(job driver.Job) []kgo.Opt {
	options := []kgo.Opt{kgo.ConsumerGroup(job.Topic), kgo.FetchMaxWait(time.Second),
		kgo.SessionTimeout(time.Duration(job.SessionTimeoutMs) * time.Millisecond),
		kgo.HeartbeatInterval(driver.Interval)}

	if job.ConsumerProtocol {
		options = append(options, kgo.ServerSideBalancer())
	}
	if job.GroupInstanceID != "" {
		options = append(options, kgo.InstanceID(job.GroupInstanceID))
	}
	if job.Regex != "" {
		options = append(options, kgo.ConsumeRegex())
	}
	if job.Range {
		options = append(options, kgo.Balancers(kgo.RangeBalancer()))
	}

	return options
}

func franzRead(job driver.Job, options ...kgo.Opt) error {
	if job.ReadCommitted {
		options = append(options, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	}

	c, err := franzClient(job, append(options, kgo.ConsumeTopics(cmp.Or(job.Regex, job.Topic)))...)
	if err != nil {
		return err
	}
	defer c.Close()

	ctx := driver.UntilInputEnds()
	for {
		fetches := c.PollFetches(ctx)
		if errors.Is(fetches.Err(), context.Canceled) && ctx.Err() != nil {
			return nil
		}

		driver.PrintError(fetches.Err())
		for r := range fetches.RecordsAll() {
			driver.PrintRead(r.Partition, r.Offset, driver.Record{Key: r.Key, Value: r.Value,
				Headers: driver.Headers[driver.Header](r.Headers), TimeMs: r.Timestamp.UnixMilli()})
		}
	}
}

func franzTransact(job driver.Job) error {
	c, err := franzClient(job, kgo.TransactionalID(job.Topic), kgo.TransactionTimeout(driver.Timeout))
	if err != nil {
		return err
	}

	ctx := context.Background()
	return driver.Transactor{
		Begin: c.BeginTransaction,
		Write: func(r driver.Record) (int64, error) {
			written, err := c.ProduceSync(ctx, franzRecord(job, r)).First()
			return written.Offset, err
		},
		AddOffset: func(offset int64) error { return franzAddOffset(ctx, c, job.Topic, offset) },
		End:       func(commit bool) error { return c.EndTransaction(ctx, kgo.TransactionEndTry(commit)) },
	}.Run()
}

// franzAddOffset makes the request itself, because franz-go does that only for a member of the group.
func franzAddOffset(ctx context.Context, c *kgo.Client, name string, offset int64) (err error) {
	q := kmsg.NewPtrTxnOffsetCommitRequest()
	q.TransactionalID = name
	q.Group = name
	q.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: name,
		Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: offset}}}}
	if q.ProducerID, q.ProducerEpoch, err = c.ProducerID(ctx); err != nil {
		return err
	}

	a, err := q.RequestWith(ctx, c)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(a.Topics[0].Partitions[0].ErrorCode)
}

func franzTransform(job driver.Job) error {
	options := []kgo.Opt{kgo.SeedBrokers(job.Brokers...), kgo.Dialer(driver.FranzDialer(tlsConfig(job))),
		kgo.TransactionalID(job.TransactionalID), kgo.TransactionTimeout(driver.TransactionTimeout),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0),
		kgo.ConsumeTopics(job.Topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.RebalanceTimeout(driver.TransactionTimeout)}

	s, err := kgo.NewGroupTransactSession(append(options, franzMember(job)...)...)
	if err != nil {
		return err
	}

	ctx := context.Background()
	if _, _, err := s.Client().ProducerID(ctx); err != nil { // fences the earlier instance
		return err
	}

	return driver.Transformer{
		Poll: func() (inputs []driver.Place, _ error) {
			fetches := s.PollRecords(ctx, driver.InputsMax)
			if errors.Is(fetches.Err(), kerr.FencedInstanceID) {
				return nil, fetches.Err()
			}
			driver.PrintError(fetches.Err())
			for r := range fetches.RecordsAll() {
				inputs = append(inputs, driver.Place{Partition: r.Partition, Offset: r.Offset})
			}
			return inputs, nil
		},
		Begin: s.Begin,
		Write: func(outputs []driver.Output) error {
			var records []*kgo.Record
			for _, o := range outputs {
				records = append(records, &kgo.Record{Topic: o.Topic, Partition: o.Partition, Value: []byte(o.Value)})
			}
			return s.ProduceSync(ctx, records...).FirstErr()
		},
		End: func(_ []driver.Place, commit bool) (bool, error) { return s.End(ctx, kgo.TransactionEndTry(commit)) },
	}.Run(job)
}
