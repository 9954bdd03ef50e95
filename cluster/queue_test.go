package cluster_test

import (
	"errors"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/leader"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
)

// TestOutcomes: only errors from before raft writes an entry are rejections (docs/internals/design.md).
func TestOutcomes(t *testing.T) {
	for err, want := range map[error]propose.Outcome{
		raft.ErrNotLeader:                    propose.Rejected,
		raft.ErrEnqueueTimeout:               propose.Rejected,
		raft.ErrLeadershipTransferInProgress: propose.Rejected,
		raft.ErrLeadershipLost:               propose.Unknown,
		raft.ErrRaftShutdown:                 propose.Unknown,
		raft.ErrAbortedByRestore:             propose.Unknown,
		errors.New("disk"):                   propose.Unknown,
	} {
		var got *propose.OutcomeError
		if !errors.As(cluster.OutcomeOf(err), &got) || got.Outcome != want {
			t.Errorf("%v: %+v, want %v", err, got, want)
		}
	}
}

// queueOptions are those of a queue that refuses no command.
func queueOptions(source *leader.Source, bytesMax int) propose.Options {
	return propose.Options{Leader: source, BytesMax: bytesMax, Check: func([]byte) error { return nil },
		CurrentAuth: func() (propose.AuthVersion, uint64) { return propose.AuthVersion{}, 0 },
		Logger:      slog.New(slog.DiscardHandler), Metrics: propose.NewMetrics(nil)}
}

// TestGroupCommit checks the rule of docs/internals/raft.md. The synctest bubble shows which commands wait.
func TestGroupCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		entries, commit := make(chan int, 100), make(chan struct{})
		defer close(commit)

		o := queueOptions(new(leader.Source), 64<<20)
		o.Leader.Set(leader.Info{Self: true, Ready: true})
		o.Append = func(cmds [][]byte) func() []propose.Reply {
			entries <- len(cmds)
			return func() []propose.Reply { <-commit; return make([]propose.Reply, len(cmds)) }
		}

		q := propose.NewQueue(o)
		go q.Run(t.Context())
		for _, step := range []struct {
			rule        string
			commits     int
			sizes, want []int // of new commands; commands in each entry that leaves
		}{
			{"with fewer than four in flight everything leaves", 0, []int{10, 10, 10, 10}, []int{1, 1, 1, 1}},
			{"a fifth small entry waits", 0, []int{10, 20, 30}, nil},
			{"waiting commands share an entry", 1, nil, []int{3}},
			{"a full entry leaves", 0, []int{100 << 10, 100 << 10, 100 << 10}, []int{2}},
			{"the rest follows", 2, nil, []int{1}},
			{"a large command is an entry of its own", 0, []int{10, 900 << 10}, []int{1, 1}},
			{"at most 16 are in flight", 0, slices.Repeat([]int{300 << 10}, 12), slices.Repeat([]int{1}, 10)},
		} {
			for range step.commits {
				commit <- struct{}{}
				synctest.Wait()
			}

			for _, size := range step.sizes {
				q.Propose(make([]byte, size), func(apply.Result, uint64, error) {})
				synctest.Wait()
			}

			var got []int
			for len(entries) > 0 {
				got = append(got, <-entries)
			}

			if !slices.Equal(got, step.want) {
				t.Errorf("%s: entries of %v commands, want %v", step.rule, got, step.want)
			}
		}
	})
}

// TestProposerWaits fills the queue by bytes and by count; Propose then waits, and Close ends the wait.
func TestProposerWaits(t *testing.T) {
	for name, c := range map[string]struct{ size, fit int }{"bytes": {1000, 9}, "count": {0, 156}} {
		synctest.Test(t, func(t *testing.T) {
			o := queueOptions(new(leader.Source), 10_000)
			o.Leader.Set(leader.Info{Self: true})
			q := propose.NewQueue(o)
			var r replies
			go func() {
				for i := 0; len(r.all()) == 0; i++ {
					q.Propose(make([]byte, c.size), r.done(i))
				}
			}()

			synctest.Wait()
			q.Close()
			synctest.Wait()
			if list := r.all(); len(list) != 1 || list[0].n != c.fit || resultText(list[0].err) != "rejected: shutdown" {
				t.Errorf("%s: %+v, want that %d commands fit and the next is rejected", name, list, c.fit)
			}
		})
	}
}
