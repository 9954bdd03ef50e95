package cluster_test

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// slowLog is a raft log whose writes take as long as the test wants.
type slowLog struct {
	raft.LogStore
	mu   sync.Mutex
	held chan struct{} // Guarded by mu. nil = writes continue.
	err  error         // Guarded by mu. The result of the writes.
}

// hold blocks new writes until release.
func (s *slowLog) hold() (release func(error)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	held := make(chan struct{})
	s.held = held
	return func(err error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.held, s.err = nil, err
		close(held)
	}
}

func (s *slowLog) StoreLogs(logs []*raft.Log) error {
	s.mu.Lock()
	held := s.held
	s.mu.Unlock()

	if held != nil {
		<-held
	}

	s.mu.Lock()
	err := s.err
	s.mu.Unlock()

	if err != nil {
		return err
	}
	return s.LogStore.StoreLogs(logs)
}

func (s *slowLog) IsMonotonic() bool { return true }

// TestLeaderWritesBeside: the followers store a record before the leader does. No node acknowledges or applies it until
// the leader has written it, too.
func TestLeaderWritesBeside(t *testing.T) {
	suite.Need(t, suite.Check)
	leaderWritesBeside(t, inTestCluster)
	leaderWritesBeside(t, inFarCluster)
}

func leaderWritesBeside(t *testing.T, in func(*testing.T, func(*testing.T, *testCluster))) {
	in(t, func(t *testing.T, f *testCluster) {
		logs := map[string]*slowLog{}
		for _, id := range threeIDs {
			logs[id] = &slowLog{}
			f.start(id, func(p *cluster.PeerOptions) {
				p.SetLog(func(l raft.LogStore) raft.LogStore { logs[id].LogStore = l; return logs[id] })
			})
		}
		leader := f.ready(threeIDs...)
		p := createTopic(t, leader.Replica, "orders")
		f.settle()
		time.Sleep(time.Second) // heartbeats measure the distance
		leader.fill(t, p, 0, 5) // after settle, so that the last entry is a command and not a barrier
		time.Sleep(time.Second) // the followers apply it
		synctest.Wait()
		before := leader.Replica.View().Applied()

		held := logs[string(leader.id)].hold()
		release := sync.OnceFunc(func() { held(nil) })
		defer release() // or a failure would keep the leader from stopping
		answered := make(chan error, 1)
		leader.Replica.Propose(publish(p, 1, 5, smallBody(5)),
			func(_ apply.Result, _ uint64, err error) { answered <- err })
		time.Sleep(2 * time.Second) // many heartbeats and commit timeouts
		synctest.Wait()
		for _, m := range f.followers(leader) {
			if last, err := m.Replica.Store().LastIndex(); err != nil || last <= before {
				t.Errorf("%s has entries up to %d on disk, %v; the leader does not send before it has written", m.id,
					last, err)
			}
		}
		if last, err := leader.Replica.Store().LastIndex(); err != nil || last != before {
			t.Fatalf("the leader has entries up to %d on disk, %v; the test holds it at %d", last, err, before)
		}
		for id, m := range f.nodes {
			if applied := m.Replica.View().Applied(); applied != before {
				t.Errorf("%s has applied entry %d, which is not on the leader's disk", id, applied)
			}
		}
		if len(answered) > 0 {
			t.Error("answered before the leader has written it")
		}
		if index, err := leader.Replica.ReadIndex(t.Context()); err != nil || index != before {
			t.Errorf("a linearizable read needs entry %d, %v; acknowledged is everything up to %d", index, err, before)
		}

		release()
		if err := <-answered; err != nil {
			t.Error(err)
		}
		f.same()
		if applied := leader.Replica.View().Applied(); applied <= before {
			t.Errorf("applied up to %d", applied)
		}
	})
}

// TestStrictWithoutLead: after a node steps down, every call to its log waits for the writes that it began as leader.
func TestStrictWithoutLead(t *testing.T) {
	entry := func(index uint64) *raft.Log { return &raft.Log{Index: index, Term: 1, Type: raft.LogCommand} }
	for _, c := range []struct {
		name string
		ask  func(*raftlog.Async) error
	}{
		{"look at an entry", func(a *raftlog.Async) error { return a.GetLog(1, new(raft.Log)) }},
		{"cut the tail", func(a *raftlog.Async) error { return a.DeleteRange(2, 2) }},
		{"append", func(a *raftlog.Async) error { return a.StoreLogs([]*raft.Log{entry(3)}) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk, leads := &slowLog{LogStore: raft.NewInmemStore()}, true
				a := raftlog.NewAsync(disk, func() bool { return leads })
				release := disk.hold()
				if err := a.StoreLogs([]*raft.Log{entry(1), entry(2)}); err != nil {
					t.Fatal(err)
				}
				if err := a.GetLog(2, new(raft.Log)); err != nil {
					t.Errorf("followers cannot be sent what is being written: %v", err)
				}
				if got := a.DurableIndex(7); got != 0 {
					t.Errorf("others hear that entry %d is committed, which is not written", got)
				}

				leads = false
				done := make(chan error, 1)
				go func() { done <- c.ask(a) }()
				synctest.Wait()
				if len(done) > 0 {
					t.Error("answered while entries are not written")
				}

				release(nil)
				if err := <-done; err != nil {
					t.Error(err)
				}
				if err := a.WaitWritten(2); err != nil || a.DurableIndex(7) != 7 {
					t.Errorf("%v, durable up to %d", err, a.DurableIndex(7))
				}
			})
		})
	}
}

// TestFailedWriteIsNotApplied: an entry whose write has failed is never applied, and nothing is written after it.
func TestFailedWriteIsNotApplied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, broken := &slowLog{LogStore: raft.NewInmemStore()}, errors.New("no disk")
		a := raftlog.NewAsync(disk, func() bool { return true })
		release := disk.hold()
		if err := a.StoreLogs([]*raft.Log{{Index: 1, Type: raft.LogCommand}}); err != nil {
			t.Fatal(err)
		}

		release(broken)
		if err := a.WaitWritten(1); !errors.Is(err, broken) {
			t.Errorf("the entry may be applied: %v", err)
		}
		if err := a.StoreLogs([]*raft.Log{{Index: 2, Type: raft.LogCommand}}); !errors.Is(err, broken) {
			t.Errorf("the next entry is taken: %v", err)
		}
	})
}
