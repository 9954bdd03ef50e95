package clients

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

// whileWriting runs a step while transactions go to the readers without a group. These must make progress before the
// step and after it. No transaction stays open.
func (a *audience) whileWriting(step func()) {
	a.Helper()
	var writer sync.WaitGroup
	defer writer.Wait()

	ctx, cancel := context.WithCancel(a.ctx)
	defer cancel()

	finish := make(chan struct{})
	writer.Go(func() {
		// A new producer aborts what the failed one has left open. Each gets more time, in case the machine is slow.
		for patience := driver.RequestTimeout; ctx.Err() == nil; patience += driver.Interval {
			err := a.writeUntil(ctx, finish, patience)
			if err == nil {
				return
			}

			a.Logf("the writer starts again: %v", err)
			tick.Pause(ctx, pace)
		}
	})

	a.awaitProgress()
	step()
	a.awaitProgress()

	close(finish)
	writer.Wait()
}

// writeUntil aborts a transaction and commits the next one, again and again. It ends at the first error, or when a
// transaction takes too long: franz-go can keep trying a node that is paused or cut off for minutes.
func (a *audience) writeUntil(ctx context.Context, finish chan struct{}, patience time.Duration) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	producer, err := kgo.NewClient(kgo.SeedBrokers(a.cluster.KafkaAddresses()...),
		kgo.DialTLSConfig(a.cluster.TLS(nativeName)), kgo.TransactionalID(a.topic),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(driver.Interval),
		kgo.DialTimeout(patience/4), kgo.WithContext(ctx))
	if err != nil {
		return err
	}

	// Only Close ends the wait for records that may have been written.
	closeProducer := sync.OnceFunc(producer.Close)
	defer closeProducer()
	context.AfterFunc(ctx, closeProducer)

	watchdog := time.AfterFunc(patience, cancel)
	defer watchdog.Stop()

	for {
		for _, outcome := range []string{driver.Abort, driver.Commit} {
			watchdog.Reset(patience)
			if err := a.writeTransaction(ctx, producer, outcome); err != nil {
				return err
			}
		}
		if closed(finish) {
			return nil
		}

		tick.Pause(ctx, 5*pace)
	}
}

// writeTransaction writes one record to each partition. Their key is the outcome, so that an aborted one stands out.
func (a *audience) writeTransaction(ctx context.Context, producer *kgo.Client, outcome string) error {
	sample := plain(int(a.serial.Add(1)))
	var records []*kgo.Record
	for _, r := range slices.Concat(a.withRack, a.withoutRack) {
		for partition := range int32(readerPartitions) {
			records = append(records, &kgo.Record{Topic: r.topic, Partition: partition, Key: []byte(outcome),
				Value: sample.Value, Timestamp: time.UnixMilli(sample.TimeMs)})
		}
	}

	if err := producer.BeginTransaction(); err != nil {
		return err
	}
	if err := producer.ProduceSync(ctx, records...).FirstErr(); err != nil {
		return err
	}
	return producer.EndTransaction(ctx, outcome == driver.Commit)
}
