package e2e

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// threeNodes is a cluster of three broker processes.
type threeNodes struct{ *brokerProcess }

var threeNames = []string{"n1", "n2", "n3"}

func newThreeNodes(t *testing.T) *threeNodes {
	t.Helper()
	return &threeNodes{newProcesses(t, processtest.Options{Nodes: 3})}
}

// client returns a node's address for clients.
func (n *threeNodes) client(i int) string { return n.Address(fmt.Sprint("n", i+1)).Client }

// member returns a node as cluster join names it.
func (n *threeNodes) member(name string) string { return name + "@" + n.Address(name).Peer }

// pause pauses a node's process and waits until all its threads have stopped, because the signal alone returns earlier.
func (n *threeNodes) pause(name string) {
	n.t.Helper()
	if err := n.Process(name).Signal(syscall.SIGSTOP); err != nil {
		n.t.Fatal(err)
	}

	for still := false; !still; {
		threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", n.Process(name).PID()))
		if err != nil || len(threads) == 0 {
			n.t.Fatalf("threads of %s: %d, %v", name, len(threads), err)
		}
		still = !slices.ContainsFunc(threads, func(file string) bool {
			stat, err := os.ReadFile(file) // PID (NAME) STATE ...
			return err != nil || !bytes.Contains(stat, []byte(") T "))
		})
	}
}

// dialFrom is dial with a preferred node.
func (n *threeNodes) dialFrom(name string, first int) *client.Client {
	n.t.Helper()
	return n.Dial(n.t, n.options(name, first))
}

// dialOnly connects a client that knows only one node.
func (n *threeNodes) dialOnly(name string, node int) *client.Client {
	n.t.Helper()
	return n.dial(name, func(o *client.Options) { o.Servers = []string{n.client(node)} })
}

// TestKilledLeaderLosesNothing kills the leader of three nodes repeatedly while a client publishes. Another node takes
// over, the client finds it, and every acknowledged record exists once and in order.
//
// Catalogue: C-01.
func TestKilledLeaderLosesNothing(t *testing.T) {
	suite.Need(t, suite.Full, "C-01")
	t.Parallel()
	kills := suite.Pick(0, 2, 50)
	s := newThreeNodes(t)
	s.Start(threeNames...)
	j := beginJournal(t, s.dial("orders"), "")

	for kill := range kills {
		j.some(500)
		leader := s.Leader()
		start := time.Now()
		s.Kill(leader)
		<-j.acked
		j.some(1)
		t.Logf("kill %d of %s: acknowledged again after %v", kill, leader, time.Since(start).Round(time.Millisecond))
		s.Start(leader)
	}

	published := j.end()
	j.verify(s.brokerProcess, published)
	t.Logf("%d records acknowledged over %d kills", published, kills)
}

// TestFrozenLeaderAcknowledgesNothingStale pauses the leader for longer than an election takes. Another node takes
// over. After it resumes, the old leader acknowledges nothing, its client moves to the new one, and a linearizable read
// that waited in its socket shows the records of the new leader.
//
// Catalogue: R-02.
func TestFrozenLeaderAcknowledgesNothingStale(t *testing.T) {
	suite.Need(t, suite.Full, "R-02")
	t.Parallel()
	s := newThreeNodes(t)
	s.Start(threeNames...)
	first := s.dial("orders")
	load := newLoad(t, s.dial("load"))
	defer load.end()

	publish := func(c *client.Client, want int64) {
		t.Helper()
		ack, err := c.Publish(t.Context(), journalTopic, client.Record{Body: journalBody(want)})
		if err != nil || ack.Offset != want {
			t.Fatalf("record %d: %+v, %v", want, ack, err)
		}
	}

	next := int64(0)
	for range 3 {
		publish(first, next)
		old := first.Welcome().Node
		reader := s.dialOnly("reader", slices.Index(threeNames, old))
		if got, err := reader.Topics().Get(t.Context(), journalTopic); err != nil || got.Offsets[0].Next != next+1 {
			t.Fatalf("%s shows %+v, %v, %d records were acknowledged", old, got, err, next+1)
		}

		s.pause(old)
		second := s.dial("orders") // waits for another leader: the paused one does not answer
		if now := second.Welcome().Node; now == old {
			t.Fatalf("%s leads, and is stopped", now)
		}

		publish(second, next+1)
		read := make(chan error, 1)
		go func() { read <- showsAtLeast(t.Context(), reader, journalTopic, next+2) }()
		late := first.PublishAsync(t.Context(), journalTopic, client.Record{Body: journalBody(next + 2)})
		if err := s.Process(old).Signal(syscall.SIGCONT); err != nil {
			t.Fatal(err)
		}
		if ack, err := late.Wait(t.Context()); err != nil || ack.Offset != next+2 {
			t.Fatalf("the record that was sent to the stopped leader: %+v, %v", ack, err)
		}

		if err := <-read; err != nil {
			t.Errorf("%s was stopped and goes on: %v", old, err)
		}
		next += 3
	}

	(&journal{t: t, c: first}).verify(s.brokerProcess, next)
}

// showsAtLeast reports whether a linearizable read shows at least this many records.
func showsAtLeast(ctx context.Context, c *client.Client, topic string, want int64) error {
	got, err := c.Topics().Get(ctx, topic)
	if err == nil && got.Offsets[0].Next < want {
		err = fmt.Errorf("a linearizable read shows %d records, %d were acknowledged before it", got.Offsets[0].Next,
			want)
	}
	return err
}

// load publishes one record after the other, to keep raft busy.
type load struct {
	stop chan struct{}
	done chan struct{}
}

func newLoad(t *testing.T, c *client.Client) *load {
	l := &load{make(chan struct{}), make(chan struct{})}
	go func() {
		defer close(l.done)
		for {
			select {
			case <-l.stop:
				return
			default:
			}
			if _, err := c.Publish(t.Context(), "load", client.Record{Body: []byte("load")}); err != nil {
				t.Errorf("load: %v", err)
				return
			}
		}
	}()

	return l
}

func (l *load) end() {
	close(l.stop)
	<-l.done
}

// TestPlannedStopFailsNoPublish stops the leader with SIGTERM repeatedly while clients of all three nodes publish. No
// publish fails, and no record is lost, duplicated or reordered.
//
// Catalogue: R-03.
func TestPlannedStopFailsNoPublish(t *testing.T) {
	suite.Need(t, suite.Full, "R-03")
	stops := suite.Pick(0, 1, 40)
	s := newThreeNodes(t)
	s.Start(threeNames...)
	for stop := range stops {
		leader := s.Leader()
		var publishing sync.WaitGroup
		var journals []*journal
		var published [3]int64
		for i, name := range threeNames {
			j := &journal{t: t, c: s.dialFrom("orders", i), topic: fmt.Sprintf("%s.%d.%s", journalTopic, stop, name),
				acked: make(chan int64, 1024), stop: make(chan struct{})}
			journals = append(journals, j)
			publishing.Go(func() { published[i] = j.publish() })
		}

		some := func(n int) {
			for _, j := range journals {
				for range n {
					if _, ok := <-j.acked; !ok {
						t.Fatal("publishing has ended")
					}
				}
			}
		}

		some(500)
		if err := s.Process(leader).Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}

		for _, j := range journals { // the clients must not block on this test
			go func() {
				for range j.acked {
				}
			}()
		}

		if err := s.Process(leader).Wait(); err != nil {
			t.Errorf("%s ended with %v", leader, err)
		}

		s.Start(leader)
		for _, j := range journals {
			close(j.stop)
		}

		publishing.Wait()
		for i, j := range journals {
			j.verify(s.brokerProcess, published[i])
			t.Logf("%s stopped: %d records through %s", leader, published[i], threeNames[i])
		}
	}
}

// TestInterruptedBootstrapIsCompleted kills the node that creates the cluster at each step. After a restart it
// completes the step.
//
// Catalogue: C-04.
func TestInterruptedBootstrapIsCompleted(t *testing.T) {
	suite.Need(t, suite.Full, "C-04")
	t.Parallel()
	for _, at := range []string{"node.write=crash-before", "node.rename=crash-after", "raft.set=crash-before",
		"raft.set=crash-after", "raft.append=crash-before", "raft.append=crash-after",
		"raft.set=crash-before@2", "raft.set=crash-after@3", "raft.append=crash-before@2",
		"raft.append=crash-after@2"} {
		t.Run(at, func(t *testing.T) {
			s := newThreeNodes(t)
			s.Spawn("n1", "WAXWING_TEST_FAULT="+at)
			s.Spawn("n2")
			s.Spawn("n3")
			if err := s.Process("n1").Wait(); err == nil {
				t.Fatal("it ended well")
			}

			s.Spawn("n1")
			s.Await(threeNames...)
			c := s.dial("orders")
			if _, err := c.Publish(t.Context(), "begun", client.Record{Body: []byte("first")}); err != nil {
				t.Error(err)
			}
		})
	}
}
