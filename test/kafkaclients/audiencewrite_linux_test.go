package clients

import (
	"context"
	"errors"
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

	producer, err := kgo.NewClient(kgo.SeedBrokers(a.cluster.KafkaAddresses()...),
		kgo.Dialer(driver.FranzDialer(a.cluster.TLS(nativeName))), kgo.TransactionalID(a.topic),
		kgo.RecordPartitioner(kgo.ManualPartitioner()))
	a.must(err)
	defer producer.Close() // Only Close ends the wait for records that may have been written.

	finish := make(chan struct{})
	writer.Go(func() { a.writeUntil(ctx, finish, producer) })

	a.awaitProgress()
	step()
	a.awaitProgress()

	close(finish)
	writer.Wait()
}

// writeUntil aborts a transaction and commits the next one, again and again. It ends after a commit once finish is
// closed, or with ctx.
func (a *audience) writeUntil(ctx context.Context, finish chan struct{}, producer *kgo.Client) {
	for range tick.NowAndEvery(ctx, 5*pace) {
		err := a.writeTransaction(ctx, producer, driver.Abort)
		if err == nil {
			err = a.writeTransaction(ctx, producer, driver.Commit)
		}

		if err != nil {
			abortErr := producer.EndTransaction(ctx, kgo.TryAbort)
			a.Logf("the writer aborts after an error: %v", errors.Join(err, abortErr))
		} else if closed(finish) {
			return
		}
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
