package transport

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// TestDistanceToAMajority: a node in the same zone is the majority until it stops answering. Heartbeats that were held
// up do not count.
func TestDistanceToAMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newProgress(NewMetrics(nil))
		beat := func(near error) time.Duration {
			for i := range time.Duration(20) {
				time.Sleep(100 * time.Millisecond)
				p.recordAnswer("near", &raft.AppendEntriesRequest{}, &raft.AppendEntriesResponse{}, 0, (1+i)*time.Millisecond, near)
				p.recordAnswer("far", &raft.AppendEntriesRequest{}, &raft.AppendEntriesResponse{}, 0, 30*time.Millisecond, nil)
				p.updateDistance([]raft.Server{{ID: "self"}, {ID: "near"}, {ID: "far"}})
			}
			return p.Distance()
		}

		if d := beat(nil); d != time.Millisecond {
			t.Errorf("with both nodes: %v", d)
		}
		if d := beat(errors.New("gone")); d != 30*time.Millisecond {
			t.Errorf("with the far node alone: %v", d)
		}
	})
}

// TestTermOfCommittedEntries: in a pipeline the commit index is below the entries of every request.
func TestTermOfCommittedEntries(t *testing.T) {
	var p Promises
	for _, c := range []struct{ term, previous, previousTerm, commit, want uint64 }{
		{5, 10, 4, 9, 0}, {5, 12, 5, 10, 0}, {5, 20, 5, 11, 0}, {5, 21, 5, 12, 5}, {5, 30, 5, 25, 5}, {6, 40, 6, 30, 0},
		{5, 50, 5, 45, 0}, {6, 41, 6, 40, 6},
	} {
		r := &raft.AppendEntriesRequest{Term: c.term, PrevLogEntry: c.previous, PrevLogTerm: c.previousTerm,
			LeaderCommitIndex: c.commit}
		if got := p.withTerm(r, committedBy(r)); got != (entryID{c.want, c.commit}) {
			t.Errorf("%+v: %+v", c, got)
		}
	}
}
