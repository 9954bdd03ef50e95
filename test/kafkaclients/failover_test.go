package clients

import (
	"context"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

// runFailover kills the leader once, while every client produces and consumes.
func (m *matrix) runFailover(t *testing.T, all []library) {
	var cells, starting sync.WaitGroup
	killed := make(chan struct{})
	defer cells.Wait()
	defer close(killed)

	start := func(l library, name string, test func(c *cell, started func(), killed chan struct{})) {
		starting.Add(1)
		started := sync.OnceFunc(starting.Done)
		cells.Go(func() {
			defer started() // the cell may be skipped or fail
			m.run(t, l, row{name, func(c *cell) { test(c, started, killed) }})
		})
	}

	for _, l := range all {
		start(l, "leader-killed", leaderKilled)
	}
	for _, l := range withBothProtocols(all) {
		start(l, "coordinator-killed", coordinatorKilled)
	}

	starting.Wait()
	if err := m.killLeader(t); err != nil {
		t.Error(err)
	}
}

// leader returns the node that leads, and waits for one during an election.
func (m *matrix) leader(ctx context.Context) (*launch.Process, error) {
	for {
		if _, err := admin.New(m.native).Policy().Get(ctx); err != nil { // only answered with a leader
			return nil, err
		}

		status, err := admin.New(m.native).Cluster().Status(ctx)
		if err != nil {
			return nil, err
		}
		if p := m.cluster.Process(status.Leader); p != nil {
			return p, nil
		}
	}
}

// killLeader pauses the followers for the leader's last records. The followers find these in their sockets and commit
// them, but nobody acknowledges them, so producers repeat records that are in the log.
func (m *matrix) killLeader(t *testing.T) error {
	leader, err := m.leader(beforeTimeout(t))
	if err != nil {
		return err
	}

	for _, n := range m.cluster.Processes() {
		if n != leader {
			if err := n.Signal(syscall.SIGSTOP); err != nil {
				return err
			}
			defer n.Signal(syscall.SIGCONT)
		}
	}

	<-time.After(10 * pace) // the length of the fault: the test holds for any
	leader.Kill()
	return nil
}

func leaderKilled(c *cell, started func(), killed chan struct{}) {
	c.create(c.topic, 1)
	job := driver.Job{Action: driver.Produce, Idempotent: c.library.hasIdempotence()}
	producer, consumer := c.start("producer", job, plain(0)), c.consumer()
	c.produceUntil(producer, "a record was acknowledged and read", func() bool {
		return producer.count(driver.Answer) > 0 && consumer.count(driver.Read) > 0
	})
	started()
	c.produceUntil(producer, "the leader was killed", func() bool { return closed(killed) })
	sent := len(producer.sent)
	c.produceUntil(producer, "the new leader answered", func() bool { return producer.count(driver.Answer) > sent })
	c.finish(producer, consumer, plain(-1))
}

// coordinatorKilled requires that two members read on after a failover, and commit at the new leader.
func coordinatorKilled(c *cell, started func(), killed chan struct{}) {
	first, second, last := c.startPair(joining, joining)
	started()
	<-killed

	observer := c.kafkaClient(nativeName)
	oldEnd := last + 1
	for next := time.Tick(driver.Interval); slices.Min(c.groupOffsets(observer, 2)) <= oldEnd; <-next {
		last = c.round(last+1, first, second)
	}

	c.awaitSharing(last, first, second)
	c.checkMembers(first, second)
}
