package cluster_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/test/harness/clustertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const roundTrip = 10 * time.Millisecond

// inFarCluster is inTestCluster with a round trip between the nodes.
func inFarCluster(t *testing.T, test func(t *testing.T, f *testCluster)) {
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		f.network.RoundTrip = roundTrip
		test(t, f)
	})
}

// syncingLog is a raft log whose appends take time.
type syncingLog struct {
	raft.LogStore
	takes time.Duration
}

func (s *syncingLog) StoreLogs(logs []*raft.Log) error {
	time.Sleep(s.takes)
	return s.LogStore.StoreLogs(logs)
}

func (s *syncingLog) IsMonotonic() bool { return true }

// TestSlowFollowersSyncTogether: requests do not pile up before a slow disk, where each would wait for the fsync of all
// before it.
func TestSlowFollowersSyncTogether(t *testing.T) {
	suite.Need(t, suite.Check)
	const fsync = 4 * time.Millisecond
	inFarCluster(t, func(t *testing.T, f *testCluster) {
		for _, id := range threeIDs {
			f.start(id, func(p *cluster.PeerOptions) {
				p.SetLog(func(l raft.LogStore) raft.LogStore { return &syncingLog{LogStore: l, takes: fsync} })
			})
		}

		leader := f.ready(threeIDs...)
		p := createTopic(t, leader.Replica, "orders")
		time.Sleep(2 * time.Second)
		leader.fill(t, p, 0, 20) // shows how long the disks take
		took := clustertest.Slowest(roundTrip, 25, func(i int) {
			if _, _, err := leader.Replica.ProposeAndWait(t.Context(), publish(p, byte(i+2), 0, smallBody(i))); err != nil {
				t.Error(err)
			}
		})
		if took > 2*roundTrip+3*fsync {
			t.Errorf("a write took %v, with a round trip of %v and an fsync of %v", took, roundTrip, fsync)
		}
	})
}

// TestSmallRequestsAddUp: a follower looks at its disk for the small requests of a pipeline as for large ones, but lets
// a trickle pass, and the small request after a large one that it refused.
func TestSmallRequestsAddUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		few := cluster.NewUnchecked()
		for i, c := range []struct {
			after time.Duration
			kib   uint64
			want  bool
		}{{0, 30, true}, {time.Millisecond, 30, true}, {time.Millisecond, 30, false}, {0, 1, true}, {0, 64, false},
			{0, 60, true}, {time.Second, 60, true}, {time.Second, 60, true}} {
			time.Sleep(c.after)
			if few(c.kib<<10) != c.want {
				t.Errorf("request %d: %+v", i, c)
			}
		}
	})
}

// TestPipelineEndsAtARefusal: a follower refuses one request while the pipeline is full. raft then takes no more
// answers, and its own pipeline would never let the sender go.
func TestPipelineEndsAtARefusal(t *testing.T) {
	for _, answer := range []error{nil, errors.New("no room")} {
		synctest.Test(t, func(t *testing.T) {
			w := newTLSNet(t)
			w.network.RoundTrip = roundTrip
			n1, n2 := w.wire("n1"), w.wire("n2")
			go func() {
				for {
					select {
					case r := <-n2.Consumer():
						if len(r.Command.(*raft.AppendEntriesRequest).Entries) == 0 {
							r.Respond(&raft.AppendEntriesResponse{Term: 1, Success: true}, nil)
						} else {
							r.Respond(&raft.AppendEntriesResponse{Term: 1}, answer)
						}
					case <-t.Context().Done():
						return
					}
				}
			}()

			header, to := raft.RPCHeader{ID: []byte("n1"), Addr: []byte("x")}, raftnode.Address("n2", "n2")
			if _, err := n1.AppendEntriesPipeline("n2", to); err != raft.ErrPipelineReplicationNotSupported {
				t.Fatalf("a pipeline to a node at an unknown distance: %v", err)
			}

			for range 3 {
				err := n1.AppendEntries("n2", to, &raft.AppendEntriesRequest{RPCHeader: header, Term: 1},
					new(raft.AppendEntriesResponse))
				if err != nil {
					t.Fatal(err)
				}
			}

			p, err := n1.AppendEntriesPipeline("n2", to)
			if err != nil {
				t.Fatal(err)
			}
			defer p.Close()

			var answers atomic.Int32
			go func() { // as raft does
				select {
				case <-p.Consumer():
					answers.Add(1)
				case <-t.Context().Done():
				}
			}()

			sent := uint64(0)
			for ; err == nil && sent < 1000; sent++ {
				_, err = p.AppendEntries(&raft.AppendEntriesRequest{RPCHeader: header, Term: 1, PrevLogEntry: sent + 1,
					Entries: []*raft.Log{{Index: sent + 2}}}, nil)
			}

			synctest.Wait()
			if err == nil || sent < 10 {
				t.Errorf("after %d requests: %v", sent, err)
			}
			if got := answers.Load() > 0; got != (answer == nil) {
				t.Errorf("the follower answered with %v; raft got an answer, and so counts it as a contact: %v", answer, got)
			}
		})
	}
}
