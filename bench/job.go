package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/client"
)

// job is one run of a scenario, with its own topics, connections and record numbers.
type job struct {
	o      *Options
	target *Target
	run    uint64          // a random ID of the run, which every payload carries
	epoch  time.Time       // when the run began; times in payloads count from here
	stop   <-chan struct{} // closed when the run should end early

	broker     Broker
	admin      *client.Client // nil = the broker is not Waxwing
	clients    []Conn         // the first one reads back
	topics     []string
	groups     []string
	publishers []*publisher
	streams    int
	phases     uint64 // the number of phases published so far
}

// closeTimeout limits how long a connection may take to close.
const closeTimeout = 10 * time.Second

// deleteTimeout is added for each topic, because there may be thousands.
const deleteTimeout = 100 * time.Millisecond

// newJob connects and creates the topics. interrupted ends the run early; ctx ends the connections.
func newJob(ctx, interrupted context.Context, t *Target, o *Options) (_ *job, err error) {
	j := &job{o: o, target: t, run: rand.Uint64(), epoch: time.Now(), stop: interrupted.Done()}
	prefix := fmt.Sprintf("%s%016x.", topicPrefix, j.run)

	// Other is a broker that is not Waxwing. It brings its own topic, so there is nothing to create.
	if t.Other != nil {
		j.broker = t.Other
		j.topics = []string{prefix + "0"}
		_, err = j.dial(interrupted)
		return j, err
	}

	w := &waxwing{options: t.Client, pattern: prefix + "*"}
	w.options.BatchBytes = o.BatchBytes
	w.options.DisableCompression = o.DisableCompression
	w.options.Name = "waxwing bench"
	defer func() {
		if err != nil {
			err = errors.Join(err, j.close(ctx))
		}
	}()

	w.client, err = dialWithinLimits(j, nil, func() (*client.Client, error) { return client.Dial(interrupted, w.options) })
	if err != nil {
		return nil, err
	}

	j.broker = w
	j.admin = w.client
	j.clients = []Conn{w}
	for i := range o.Topics {
		name := fmt.Sprint(prefix, i)
		if _, err := j.admin.Topics().Create(interrupted, name,
			client.TopicSpec{Partitions: uint32(o.Partitions)}); err != nil {
			return nil, fmt.Errorf("create topic %s: %w", name, err)
		}
		j.topics = append(j.topics, name)
	}

	return j, nil
}

// topicPrefix begins the names of all topics. A policy must allow it.
const topicPrefix = "bench."

// dial opens a connection.
func (j *job) dial(ctx context.Context) (Conn, error) {
	c, err := dialWithinLimits(j, nil, func() (Conn, error) { return j.broker.Dial(ctx) })
	if err != nil {
		return nil, err
	}
	j.clients = append(j.clients, c)
	return c, nil
}

// dialMany opens several connections.
func (j *job) dialMany(ctx context.Context, n int) (list []Conn, err error) {
	for range n {
		c, err := j.dial(ctx)
		if err != nil {
			return nil, err
		}
		list = append(list, c)
	}
	return list, nil
}

// addPublishers connects the publishers. Each has a stream to every partition.
func (j *job) addPublishers(ctx context.Context, count int) error {
	for n := range count {
		c, err := j.dial(ctx)
		if err != nil {
			return err
		}

		p := &publisher{conn: c, run: j.run, slots: make(chan struct{}, j.o.Window), recorder: newRecorder(),
			payloads: newPayloadSource(j.o.Seed, uint64(n), j.o)}
		for partition := range j.o.Partitions {
			for _, topic := range j.topics {
				p.streams = append(p.streams, &stream{id: uint32(j.streams), topic: topic,
					partition: uint32(partition)})
				j.streams++
			}
		}
		j.publishers = append(j.publishers, p)
	}
	return nil
}

// begin starts the clock of a phase, and divides the rate among its senders.
func (j *job) begin(ph *phase, senders int) {
	ph.epoch = j.epoch
	ph.begin = time.Now()
	ph.stop = j.stop
	if j.o.openLoop() {
		ph.every = time.Duration(float64(time.Second) * float64(senders) / j.o.Rate)
	}
}

// publish runs a phase with all publishers and returns when everything is acknowledged. Then it publishes the markers.
func (j *job) publish(ctx context.Context, ph *phase) (took time.Duration, err error) {
	j.begin(ph, len(j.publishers))
	errs := inParallel(j.publishers, func(i int, p *publisher) error {
		return p.publish(ctx, ph.newPacer(i, len(j.publishers)))
	})
	took = time.Since(ph.begin)

	// The markers tell readers that the phase is complete. They are not part of the measured time.
	if cmp.Or(errs...) == nil {
		errs = inParallel(j.publishers, func(_ int, p *publisher) error { return p.publishMarkers(ctx, j.epoch) })
		j.phases++
	}
	return took, cmp.Or(errs...)
}

// inParallel calls a function for all elements of a list at once, and returns the error of each call.
func inParallel[T any](list []T, do func(i int, element T) error) []error {
	var all sync.WaitGroup
	errs := make([]error, len(list))
	for i, element := range list {
		all.Go(func() { errs[i] = do(i, element) })
	}
	all.Wait()
	return errs
}

// acknowledged returns the number of acknowledged records of each stream.
func (j *job) acknowledged() []uint64 {
	counts := make([]uint64, j.streams)
	for _, p := range j.publishers {
		for _, s := range p.streams {
			counts[s.id] = s.acked
		}
	}
	return counts
}

// readBack reads everything again and verifies it.
func (j *job) readBack(ctx context.Context, acknowledged []uint64) (Verification, error) {
	_, _, v, err := j.readAll(ctx, j.clients[0], acknowledged)
	return v, err
}

// close deletes groups and topics, and closes the connections.
func (j *job) close(ctx context.Context) error {
	// Clean up even if ctx has been cancelled.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx),
		closeTimeout+time.Duration(len(j.topics))*deleteTimeout)
	defer cancel()

	if j.admin == nil { // another broker's data is removed by the caller that has started it
		j.groups, j.topics = nil, nil
	}

	var errs []error
	for _, name := range j.groups {
		if err := j.admin.Groups().Delete(ctx, name); err != nil {
			errs = append(errs, fmt.Errorf("delete group %s: %w", name, err))
		}
	}

	for _, name := range j.topics {
		if err := j.admin.Topics().Delete(ctx, name); err != nil {
			errs = append(errs, fmt.Errorf("delete topic %s: %w", name, err))
		}
	}

	for _, c := range j.clients {
		if err := c.Close(ctx); err != nil {
			errs = append(errs, fmt.Errorf("close: %w", err))
		}
	}
	return errors.Join(errs...)
}
