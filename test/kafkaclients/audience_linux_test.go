package clients

import (
	"bytes"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

const (
	// readerPartitions gives each node two, so that the partitions of a failed node go to both others.
	readerPartitions = 6

	// readerPatience is below the five minutes after which clients ask for metadata and leave a follower anyway, so that
	// a reader that only recovers by this timer fails the test.
	readerPatience = 3 * time.Minute
)

// audience is the readers of a test of reading from replicas.
type audience struct {
	*cell
	withRack, withoutRack []*reader    // They have no group, and read only committed records.
	members               []*reader    // Each is alone in its group.
	serial                atomic.Int64 // numbers the writes; it is added to the timestamp of their records, as in plain
}

// reader is a consumer of all partitions of a topic that nobody else reads.
type reader struct {
	*cell
	process *process
}

func newAudience(t *testing.T, m *matrix) *audience {
	return &audience{cell: m.newCell(t, library{name: "franz-go"}, "writer")}
}

func (a *audience) readers() []*reader { return slices.Concat(a.withRack, a.withoutRack, a.members) }

// startConsumers starts Java, franz-go and confluent-kafka-go, each with a rack and without one.
func (a *audience) startConsumers(all []library) {
	for _, l := range all {
		if !l.hasBothProtocols {
			continue
		}
		l.need(a.T, "replicas")

		job := driver.Job{Action: driver.Consume, LastPartition: readerPartitions - 1, ReadCommitted: true, Strict: true}
		a.withoutRack = append(a.withoutRack, a.startReader(l, "spread", job))

		job.Rack = zoneOf(nearNode)
		a.withRack = append(a.withRack, a.startReader(l, "rack", job))
	}
}

// startMembers starts each client in a group, because most drivers read several partitions only there.
func (a *audience) startMembers(all []library) {
	for _, l := range all {
		a.Run(l.name, func(t *testing.T) { l.need(t, "replicas") }) // This reports a client that is missing.
		if l.missing == "" {
			a.members = append(a.members, a.startReader(l, "member", driver.Job{Action: driver.Join}))
		}
	}
}

func (a *audience) startReader(l library, name string, job driver.Job) *reader {
	c := a.newCell(a.T, l, name)
	c.create(c.topic, readerPartitions)
	return &reader{cell: c, process: c.start(c.topic, job, driver.Record{})}
}

func (c *cell) moveLeader(to string) {
	poll.Until(c, to+" to lead", driver.Interval, poll.Timeout, func() error {
		if c.cluster.Leader() == to {
			return nil
		}
		return admin.New(c.native).Cluster().TransferLeader(c.ctx, to)
	})
}

// awaitCommits waits until the members have committed a record of each partition. From then on, only a reset of its
// offset takes a member back to the start.
func (a *audience) awaitCommits() {
	observer := a.kafkaClient(nativeName)
	for _, r := range a.members {
		a.probe(r)
		poll.Until(a, "the commits of "+r.topic, pace, readerPatience, poll.True(func() bool {
			return slices.Min(r.groupOffsets(observer, readerPartitions)) > 0
		}))
	}
}

// awaitProgress waits until each reader without a group has read a new record of each partition. It needs whileWriting.
func (a *audience) awaitProgress() {
	a.Helper()
	began := time.Now()
	goal := a.serial.Load() + 1
	waiting := slices.Concat(a.withRack, a.withoutRack)

	poll.Until(a, "progress", pace, readerPatience, func() (err error) {
		waiting = slices.DeleteFunc(waiting, func(r *reader) bool {
			if behind := r.behind(goal); behind != nil {
				err = behind
				return false
			}
			if took := time.Since(began); took > time.Second {
				a.Logf("progress of %s after %v", r.topic, took.Round(time.Second/10))
			}
			return true
		})
		return err
	})
}

// behind returns an error unless the reader has got to the write with a serial number in each partition.
func (r *reader) behind(serial int64) error {
	if r.process.ended() {
		r.Fatalf("the reader of %s has ended", r.topic)
	}

	goal := plain(int(serial)).TimeMs
	var reached [readerPartitions]bool
	for _, e := range r.process.all(driver.Read) {
		reached[e.Partition] = e.TimeMs >= goal
	}

	if partition := slices.Index(reached[:], false); partition >= 0 {
		return fmt.Errorf("the reader of %s/%d has not got to write %d", r.topic, partition, serial)
	}
	return nil
}

// checkReads compares what each reader has read with what the native client reads.
func (a *audience) checkReads() {
	for _, r := range a.readers() {
		a.probe(r)
		r.process.kill()
		for partition := range int32(readerPartitions) {
			if err := r.compare(partition); err != nil {
				a.Errorf("the reader of %s/%d %v", r.topic, partition, err)
			}
		}
		a.Logf("%s: %d records", r.topic, r.process.count(driver.Read))
	}
}

// compare requires each committed record once and in order. A member may go back to its last commit, because it loses
// its session on a slow machine.
func (r *reader) compare(partition int32) error {
	log := r.log(r.topic, partition)
	next := 0

	for _, e := range r.process.all(driver.Read) {
		if e.Partition != partition {
			continue
		}
		if r.process.job.Action == driver.Join && 0 < e.Offset && e.Offset < int64(next) {
			r.Logf("the reader of %s/%d went back from offset %d to %d", r.topic, partition, next, e.Offset)
			next = int(e.Offset)
		}

		switch {
		case bytes.Equal(e.Key, []byte(driver.Abort)):
			return fmt.Errorf("got the aborted offset %d", e.Offset)
		case next == len(log):
			return fmt.Errorf("got offset %d after the last record", e.Offset)
		case e.Offset != log[next].Offset || r.value(e.Record) != log[next].Value:
			return fmt.Errorf("got %s at offset %d, want %+v", r.value(e.Record), e.Offset, log[next])
		}
		next++
	}

	if next < len(log) {
		return fmt.Errorf("got %d records, want %d", next, len(log))
	}
	return nil
}
