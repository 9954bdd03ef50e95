package cluster_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/internal/divergence"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// forkedLog stores another name in place of the topic "fork.00", under the same index and term.
type forkedLog struct {
	raft.LogStore
	name string
}

func (l forkedLog) IsMonotonic() bool { return true }

func (l forkedLog) StoreLogs(logs []*raft.Log) error {
	logs = slices.Clone(logs)
	for i, e := range logs {
		logs[i] = new(*e)
		logs[i].Data = bytes.ReplaceAll(e.Data, []byte("fork.00"), []byte(l.name))
	}
	return l.LogStore.StoreLogs(logs)
}

// forkingCluster is a cluster led by n1, some of whose nodes will store another entry than the leader.
type forkingCluster struct {
	*testCluster
	p topic.PartitionID

	mu    sync.Mutex
	ended map[string]error // Guarded by mu.
}

func inForkingCluster(t *testing.T, forked []string, test func(*testing.T, *forkingCluster)) {
	logtest.Expect(t, "applied different entries", "history has diverged")
	inTestCluster(t, func(t *testing.T, base *testCluster) {
		f := &forkingCluster{testCluster: base, ended: map[string]error{}}
		f.failed = func(id string, err error) {
			f.mu.Lock()
			defer f.mu.Unlock()
			f.ended[id] = err
		}

		fork := func(id string) func(*cluster.PeerOptions) {
			return func(p *cluster.PeerOptions) {
				if slices.Contains(forked, id) {
					p.SetLog(func(log raft.LogStore) raft.LogStore { return forkedLog{log, "fork." + id} })
				}
			}
		}

		for _, id := range f.ids {
			f.start(id, fork(id))
		}

		f.settle()
		f.lead("n1")
		f.addStandby(f.nodes["n1"], fork("n4"))
		f.p = createTopic(t, f.nodes["n1"].Replica, "orders")
		f.staysStandby("n4", "at first")
		test(t, f)
	})
}

// wantEnded checks that exactly these nodes have ended, and that they do not start again.
func (f *forkingCluster) wantEnded(ids ...string) {
	f.t.Helper()
	f.mu.Lock()
	ended := fmt.Sprint(f.ended)
	ok := len(f.ended) == len(ids) &&
		!slices.ContainsFunc(ids, func(id string) bool { return !errors.Is(f.ended[id], datadir.ErrDiverged) })
	f.mu.Unlock()

	if !ok {
		f.t.Fatalf("these nodes have ended: %s; want %v", ended, ids)
	}

	for _, id := range ids {
		f.stop(id)
		if _, err := f.open(id); !errors.Is(err, datadir.ErrDiverged) {
			f.t.Errorf("%s starts again: %v", id, err)
		}
	}
}

// wantInRaftLog checks that a stopped node has kept an entry, of which it may have the only copy.
func (f *forkingCluster) wantInRaftLog(id, text string) {
	f.t.Helper()
	for _, file := range must(filepath.Glob(filepath.Join(f.dir(id), "raft", "*.wal"))) {
		if bytes.Contains(must(os.ReadFile(file)), []byte(text)) {
			return
		}
	}
	f.t.Errorf("the Raft log of %s has no entry with %q", id, text)
}

func (f *forkingCluster) conflicts(id string) float64 {
	for _, family := range must(f.registries[id].Gather()) {
		if family.GetName() == "waxwing_cluster_history_conflicts_total" {
			return family.GetMetric()[0].GetCounter().GetValue()
		}
	}
	return 0
}

func TestOutvotedNodeEnds(t *testing.T) {
	suite.Need(t, suite.Check)
	for _, id := range []string{"n3", "n4"}[:suite.Pick(1, 2, 2)] {
		inForkingCluster(t, []string{id}, func(t *testing.T, f *forkingCluster) {
			createTopic(t, f.nodes["n1"].Replica, "fork.00")
			time.Sleep(1100 * time.Millisecond) // Nodes compare every second.
			f.wantEnded(id)
			f.wantInRaftLog(id, "fork."+id)
			if f.conflicts("n1") == 0 {
				t.Error("the leader raises no alert")
			}
			f.nodes["n1"].fill(t, f.p, 0, 5)
		})
	}
}

func TestNoMajorityRefusesWrites(t *testing.T) {
	suite.Need(t, suite.Full)
	inForkingCluster(t, []string{"n2", "n3"}, func(t *testing.T, f *forkingCluster) {
		leader := f.nodes["n1"].Replica
		createTopic(t, leader, "fork.00")
		time.Sleep(5 * time.Second)
		f.wantEnded()
		_, _, err := leader.ProposeAndWait(t.Context(), publish(f.p, 1, 0, smallBody(0)))
		if !errors.Is(err, divergence.ErrConflict) {
			t.Errorf("a publish: %v", err)
		}

		for _, m := range leader.Members(t.Context()).Members {
			if !strings.Contains(m.Stuck, "different entries") {
				t.Errorf("the status of %s: %q", m.ID, m.Stuck)
			}
		}

		for _, id := range []string{"n2", "n3"} { // silence is no agreement
			f.nodes[id].Replica.Links().Suspend(errors.New("the test stops them"))
			defer f.nodes[id].Replica.Links().Resume()
		}

		time.Sleep(3 * time.Second)
		if err := leader.Status().Stuck; !errors.Is(err, divergence.ErrConflict) {
			t.Errorf("while the others are silent: %v", err)
		}
	})
}

// TestInstallKeepsAnotherHistory: a node has diverged unnoticed, and returns when the others have restarted and no
// longer have the entries that it lacks. An install would delete what only it has.
func TestInstallKeepsAnotherHistory(t *testing.T) {
	suite.Need(t, suite.Full)
	inForkingCluster(t, []string{"n3"}, func(t *testing.T, f *forkingCluster) {
		leader, away := f.nodes["n1"], f.nodes["n3"]
		rotate := func() {
			number := leader.Replica.View().Segment()
			if err := errors.Join(leader.Replica.Rotate(t.Context()), leader.Log.WaitSealed(t.Context(), number)); err != nil {
				t.Fatal(err)
			}
		}
		defer away.Replica.WatchCommits()()

		createTopic(t, leader.Replica, "fork.00")
		rotate()
		if err := away.Log.WaitSealed(t.Context(), 1); err != nil {
			t.Fatal(err)
		}

		f.kill("n3")
		for range 3 {
			for range cluster.LogWindow {
				leader.Replica.Raft().Apply(state.AppendEntryHeader(nil, 1), 0)
			}
			rotate()
		}

		f.stopAll()
		f.start("n1")
		f.start("n2")
		f.ready("n1", "n2")
		away = f.start("n3")
		time.Sleep(20 * time.Second)
		if _, kept := away.Replica.View().Topic("fork.n3"); !kept {
			t.Error("an install has replaced the history of n3")
		}
		f.wantEnded("n3")
	})
}
