package clients

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/test/harness/history"
	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

// How the clients spell the errors 47 and 90.
var producerFenced = regexp.MustCompile(`(?i)fence[ds]\b|ProducerFenced|old epoch|invalid.?producer.?epoch`)

var (
	transacting      = driver.Job{Action: driver.Transact, Idempotent: true}
	readingCommitted = driver.Job{Action: driver.Consume, ReadCommitted: true}
)

// transaction commits and aborts in turns, each time with records and with an offset of a group.
func transaction(c *cell) {
	c.create(c.topic, 1)
	observer := c.kafkaClient(nativeName)
	producer, consumer := c.start("producer", transacting, plain(0)), c.start("consumer", readingCommitted, plain(0))
	var want []history.Record
	wantOffset := int64(-1)

	for _, end := range []string{driver.Abort, driver.Commit, driver.Abort, driver.Abort, driver.Commit, driver.Abort} {
		var written []history.Record
		for range 3 {
			r := plain(len(producer.sent))
			written = append(written, history.Record{Offset: c.step(producer, r), Value: c.value(r)})
		}

		if log := c.log(c.topic, 0); len(log) > len(want) {
			c.Fatalf("the native client read %v before the transaction ended, want at most %v", log, want)
		}

		c.step(producer, driver.Record{Key: []byte(end)})
		if end == driver.Commit {
			want, wantOffset = append(want, written...), int64(len(producer.sent)-1)
		}
		if got := c.groupOffsets(observer, 1)[0]; got != wantOffset {
			c.Errorf("after %s the group is at offset %d, want %d", end, got, wantOffset)
		}
	}

	c.checkCommitted(consumer, want)
}

// fencedTransaction starts a second instance of a producer while the first has an open transaction.
func fencedTransaction(c *cell) {
	c.create(c.topic, 1)
	first, consumer := c.start("producer", transacting, plain(0)), c.start("consumer", readingCommitted, plain(0))
	c.produceUntil(first, "a record was acknowledged", func() bool { return len(first.acknowledged()) > 0 })
	second := c.start("producer", transacting, plain(0))
	second.send(plain(-2))
	second.finish()
	if len(second.acknowledged()) != 1 || second.count(driver.Failed) > 0 {
		c.Fatal("the second instance did not commit its record")
	}

	first.input.Close()
	c.await(first, "it reported that it is fenced", func() bool { return first.hasReported(producerFenced) })
	c.checkCommitted(consumer, []history.Record{{Offset: second.acknowledged()[0].Offset, Value: c.value(plain(-2))}})
}

// step hands a line to a transactional producer, and returns the offset in its answer.
func (c *cell) step(p *process, r driver.Record) int64 {
	c.Helper()
	p.send(r)
	c.await(p, "it answered", func() bool { return p.count(driver.Answer) == len(p.sent) })
	e := p.all(driver.Answer)[len(p.sent)-1]
	if e.Error != "" {
		c.Fatal(e.Error)
	}
	return e.Offset
}

// checkCommitted requires that a consumer and the native client read exactly these records, and then a last one.
func (c *cell) checkCommitted(consumer *process, want []history.Record) {
	c.Helper()
	last := c.publish(c.topic, 0, plain(-1))
	want = append(want, history.Record{Offset: last, Value: c.value(plain(-1))})
	c.await(consumer, "it read the last record", func() bool { return consumer.hasRead(0, last) })
	read := map[string][]history.Record{nativeName: c.log(c.topic, 0)}
	for _, e := range consumer.all(driver.Read) {
		read[consumer.name] = append(read[consumer.name], history.Record{Offset: e.Offset, Value: c.value(e.Record)})
	}

	same := func(a, b history.Record) bool { return a.Offset == b.Offset && a.Value == b.Value }
	for reader, got := range read {
		if !slices.EqualFunc(got, want, same) {
			c.Errorf("%s read %v, want %v", reader, got, want)
		}
	}
}

// kafkaClient returns a client of the test itself.
func (c *cell) kafkaClient(name string, options ...kgo.Opt) *kgo.Client {
	k, err := kgo.NewClient(append(options, kgo.SeedBrokers(c.cluster.KafkaAddresses()...),
		kgo.DialTLSConfig(c.cluster.TLS(name)))...)
	c.must(err)
	c.Cleanup(k.Close)
	return k
}

// groupOffsets is fetchOffsets, and waits for an election.
func (c *cell) groupOffsets(observer *kgo.Client, partitions int32) []int64 {
	c.Helper()
	for next := time.Tick(driver.Interval); ; <-next {
		offsets, err := c.fetchOffsets(c.ctx, observer, partitions)
		if err == nil {
			return offsets
		}
		c.Log(err)
		c.must(c.ctx.Err())
	}
}

// fetchOffsets returns what the cell's group has committed in the partitions of the cell's topic; -1 = nothing.
func (c *cell) fetchOffsets(ctx context.Context, observer *kgo.Client, partitions int32) ([]int64, error) {
	request := kmsg.NewPtrOffsetFetchRequest()
	request.Group, request.Topics = c.topic, []kmsg.OffsetFetchRequestTopic{{Topic: c.topic}}
	for p := range partitions {
		request.Topics[0].Partitions = append(request.Topics[0].Partitions, p)
	}

	a, err := request.RequestWith(ctx, observer)
	if err != nil || len(a.Topics) != 1 || a.Topics[0].Partitions[0].ErrorCode != 0 {
		return nil, fmt.Errorf("fetch offsets: %+v, %v", a, err)
	}

	offsets := make([]int64, partitions)
	for _, p := range a.Topics[0].Partitions {
		offsets[p.Partition] = p.Offset
	}
	return offsets, nil
}
