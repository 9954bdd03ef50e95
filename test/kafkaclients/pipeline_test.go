package clients

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/history"
	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

// The workers of a pipeline. Each has a transactional id, and both are in one group.
const (
	staticSlot = iota // a static member; in a classic group its next instance takes its partitions at once
	dynamicSlot
	slots
)

// lastValue ends each partition of the output.
const lastValue = "last"

// pipeline is a consume-transform-produce program of one library, with its input and the readers of its output.
type pipeline struct {
	*cell
	workers  [slots]*process // the newest instances
	readers  []*process      // one for each topic of the output
	observer *kgo.Client
	fed      atomic.Int64 // records handed to the client for each partition of the input
	observed atomic.Int64 // the lowest offset of the group that observeLoop has seen last

	stop       func() // ends feedLoop and observeLoop
	progress   []history.Progress
	nativeRead chan map[string][]history.Record

	mu        sync.Mutex
	instances []*process // Guarded by mu. Of all workers.
}

// startPipeline starts workers with the cell's client, and readers with one that has driver.Job.LastPartition.
func startPipeline(c *cell, reader library) *pipeline {
	p := &pipeline{cell: c, nativeRead: make(chan map[string][]history.Record, 1),
		observer: c.kafkaClient(nativeName, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.UnknownTopicRetries(-1))}

	readerCell := *c
	readerCell.library = reader

	c.create(c.topic, driver.Partitions)
	for _, topic := range driver.OutputTopics(c.topic) {
		c.create(topic, driver.Partitions)
		p.readers = append(p.readers, readerCell.start("reader", driver.Job{Action: driver.Consume, Topic: topic,
			ReadCommitted: true, LastPartition: driver.Partitions - 1}, driver.Record{}))
	}

	sub, err := c.native.Subscribe(c.ctx, client.SubscribeOptions{Topics: driver.OutputTopics(c.topic),
		From: client.Earliest()})
	c.must(err)
	var reading, loops sync.WaitGroup
	reading.Go(func() { p.nativeRead <- p.readLoop(sub) })
	ctx, cancel := context.WithCancel(c.ctx)
	loops.Go(func() { p.feedLoop(ctx) })
	loops.Go(func() { p.observeLoop(ctx) })
	p.stop = func() {
		cancel()
		loops.Wait()
	}

	c.Cleanup(p.stop)
	c.Cleanup(reading.Wait)
	for slot := range slots {
		p.startWorker(slot)
	}
	return p
}

func partitionName(topic string, partition int32) string { return fmt.Sprint(topic, "/", partition) }

func (p *pipeline) startWorker(slot int) {
	p.mu.Lock()
	defer p.mu.Unlock()

	job := driver.Job{Action: driver.Transform, TransactionalID: fmt.Sprint(p.topic, "-", slot),
		Instance: fmt.Sprint("instance ", len(p.instances))}
	if slot == staticSlot {
		job.GroupInstanceID = job.TransactionalID
	}

	p.workers[slot] = p.start("worker", job, driver.Record{})
	p.instances = append(p.instances, p.workers[slot])
}

func (p *pipeline) allInstances() []*process {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.instances
}

// backlogMax is the most inputs that wait in a partition. Each round waits for the backlog, so on a slow machine an
// unlimited one would make every round longer than the one before.
const backlogMax = 5 * driver.InputsMax

// feedLoop writes the input. Only the offsets of its records matter.
func (p *pipeline) feedLoop(ctx context.Context) {
	for next := time.Tick(2 * pace); ctx.Err() == nil; <-next {
		if p.fed.Load() >= p.observed.Load()+backlogMax {
			continue
		}

		for partition := range int32(driver.Partitions) {
			p.observer.Produce(ctx, &kgo.Record{Topic: p.topic, Partition: partition}, func(_ *kgo.Record, err error) {
				if err != nil && ctx.Err() == nil {
					p.Errorf("write an input: %v", err)
				}
			})
		}
		p.fed.Add(1)
	}
}

// observeLoop notes the offsets of the group.
func (p *pipeline) observeLoop(ctx context.Context) {
	for next := time.Tick(2 * pace); ctx.Err() == nil; <-next {
		var after []string
		for _, w := range p.allInstances() {
			if commits := w.all(driver.Committed); len(commits) > 0 {
				after = append(after, w.transactionName(commits[len(commits)-1].Number))
			}
		}

		offsets, err := p.fetchOffsets(ctx, p.observer, driver.Partitions)
		if err != nil {
			continue
		}

		p.observed.Store(slices.Min(offsets))
		for partition, offset := range offsets {
			p.progress = append(p.progress, history.Progress{After: after,
				Place: history.Place{Partition: partitionName(p.topic, int32(partition)), Offset: max(offset, 0)}})
		}
	}
}

// readLoop follows the output with the native client, up to the last values.
func (p *pipeline) readLoop(sub *client.Subscription) map[string][]history.Record {
	defer sub.Close()
	read, open := map[string][]history.Record{}, len(p.readers)*driver.Partitions
	for m, err := range sub.Messages(p.ctx) {
		if err != nil {
			p.Errorf("the native client reads: %v", err)
			break
		}
		if string(m.Body) != lastValue {
			name := partitionName(m.Topic, int32(m.Partition))
			read[name] = append(read[name], history.Record{Offset: m.Offset, Value: string(m.Body)})
		} else {
			open--
			if open == 0 {
				break
			}
		}
	}

	return read
}

// reached returns an offset up to which the workers were told that they have committed each partition.
func (p *pipeline) reached() int64 {
	var next [driver.Partitions]int64
	for _, w := range p.allInstances() {
		commits := w.all(driver.Committed)
		for _, e := range w.all(driver.Took) {
			if len(commits) > 0 && commits[0].Number < e.Number {
				commits = commits[1:]
			}
			if len(commits) > 0 && commits[0].Number == e.Number {
				next[e.Partition] = max(next[e.Partition], e.Offset+1)
			}
		}
	}

	return slices.Min(next[:])
}

// finish kills the workers, ends their transactions, lets all readers reach the end, and returns the history.
func (p *pipeline) finish() *history.Pipeline {
	p.stop()
	p.wantGroupType()

	h := &history.Pipeline{Progress: p.progress, Final: map[string]int64{}}
	for _, w := range p.allInstances() {
		w.kill()
		h.Transactions = append(h.Transactions, w.transactions()...)
	}

	for _, w := range p.workers {
		for fenced := false; !fenced; p.must(p.ctx.Err()) {
			_, _, err := p.kafkaClient(w.name, kgo.TransactionalID(w.job.TransactionalID)).ProducerID(p.ctx)
			fenced = err == nil
		}
	}

	for partition, offset := range p.groupOffsets(p.observer, driver.Partitions) {
		h.Final[partitionName(p.topic, int32(partition))] = max(offset, 0)
	}

	read := map[string][]history.Record{}
	for _, r := range p.readers {
		for partition := range int32(driver.Partitions) {
			last := p.publish(r.job.Topic, partition, driver.Record{Value: []byte(lastValue)})
			p.await(r, "it read the last record", func() bool { return r.hasRead(partition, last) })
		}
		for _, e := range r.all(driver.Read) {
			if string(e.Value) != lastValue {
				name := partitionName(r.job.Topic, e.Partition)
				read[name] = append(read[name], history.Record{Offset: e.Offset, Value: string(e.Value)})
			}
		}
	}

	h.Reads = map[string]map[string][]history.Record{"the Kafka reader": read, nativeName: <-p.nativeRead}
	p.summarise(h)
	return h
}

// checkHistory ends the pipeline, and requires that it has processed each input exactly once.
func (p *pipeline) checkHistory() {
	violations := history.CheckPipeline(p.finish())

	kinds := map[string]int{}
	for _, v := range violations {
		kinds[v.Kind]++
		if kinds[v.Kind] <= 3 {
			p.Errorf("%s: %v (one of %d violations)", p.library.column(), v, len(violations))
		}
	}
}

// summarise logs how much has happened, and which errors the workers met.
func (p *pipeline) summarise(h *history.Pipeline) {
	outcomes, errors := map[history.Outcome]int{}, map[string]int{}
	for _, t := range h.Transactions {
		outcomes[t.Outcome]++
	}

	for _, w := range p.allInstances() {
		for _, e := range w.all(driver.Failed) {
			errors[e.Error]++
		}
	}

	p.Logf("%s: %d instances, transactions %v, offsets %v",
		p.library.column(), len(p.allInstances()), outcomes, h.Final)
	for text, n := range errors {
		p.Logf("%s: %d times: %s", p.library.column(), n, text)
	}
}

func (p *process) transactionName(number int) string { return fmt.Sprint(p.job.Instance, " #", number) }

// transactions returns those of a worker that has ended.
func (p *process) transactions() (list []history.Transaction) {
	outcomes, inputs := map[int]history.Outcome{}, map[int][]driver.Place{}
	for _, e := range p.all(driver.Took) {
		outcomes[e.Number] = history.Rejected
		inputs[e.Number] = append(inputs[e.Number], driver.Place{Partition: e.Partition, Offset: e.Offset})
	}

	for _, e := range p.all(driver.Committing) {
		outcomes[e.Number] = history.Unknown
	}

	for _, e := range p.all(driver.Committed) {
		outcomes[e.Number] = history.OK
	}

	for _, e := range p.all(driver.Aborted) {
		outcomes[e.Number] = history.Rejected
	}

	for number := range len(inputs) {
		t := history.Transaction{Name: p.transactionName(number), Outcome: outcomes[number], Writes: map[string]string{}}
		for _, in := range inputs[number] {
			t.Inputs = append(t.Inputs, history.Place{Partition: partitionName(p.job.Topic, in.Partition), Offset: in.Offset})
		}

		for _, topic := range driver.OutputTopics(p.job.Topic) {
			for _, o := range driver.Outputs(p.job, number, topic, inputs[number]) {
				t.Writes[o.Value] = partitionName(o.Topic, o.Partition)
			}
		}
		list = append(list, t)
	}

	return list
}
