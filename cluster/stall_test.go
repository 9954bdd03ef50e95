package cluster_test

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/clustertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// pendingReply is a command's answer, when it comes.
type pendingReply struct {
	answers int
	result  apply.Result
	err     error
}

// proposeNote does not wait. The answer comes from a goroutine of the replica: read it after synctest.Wait.
func proposeNote(g *cluster.Replica, cmd []byte) *pendingReply {
	a := new(pendingReply)
	g.Propose(cmd, func(r apply.Result, _ uint64, err error) { a.answers, a.result, a.err = a.answers+1, r, err })
	return a
}

func (r *pendingReply) is(outcome propose.Outcome) bool {
	e, ok := errors.AsType[*propose.OutcomeError](r.err)
	return r.answers == 1 && ok && e.Outcome == outcome && errors.Is(e, propose.ErrStalled)
}

// report holds the error of a fail-stop.
type report struct {
	mu  sync.Mutex
	err error // Guarded by mu.
}

func (r *report) set(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.err = err
}

func (r *report) get() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// hangingNode is a node whose next append to the raft log does not return until failpoint.Disarm.
func hangingNode(t *testing.T, failed *report) (n *clustertest.Node, publishOne func(sequence uint64) *pendingReply) {
	t.Helper()
	suite.StartsNode(t)
	n, err := clustertest.OpenOptions(t.Context(), storage.Options{OnFatal: failed.set},
		cluster.Options{Dir: t.TempDir(), OnFatal: failed.set})
	if err != nil {
		t.Fatal(err)
	}
	p := createTopic(t, n.Replica, "orders")
	failpoint.Arm("raft.append", failpoint.Hang, 1)
	return n, func(sequence uint64) *pendingReply {
		return proposeNote(n.Replica, publish(p, 1, sequence, []byte("x")))
	}
}

// TestDiskStalls: if an append takes 5 s, waiting commands are unknown and new ones are rejected. When it returns, the
// replica continues by itself, and a repeat shows that an unknown command was applied.
func TestDiskStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failed report
		n, publishOne := hangingNode(t, &failed)
		defer n.Stop()

		first := publishOne(0)
		time.Sleep(4 * time.Second)
		synctest.Wait()
		if first.answers != 0 {
			t.Fatalf("answered after 4 s: %+v", first)
		}

		second := publishOne(1) // raft's queue takes it
		time.Sleep(2*time.Second + time.Millisecond)
		synctest.Wait()
		if !first.is(propose.Unknown) || !second.is(propose.Unknown) {
			t.Errorf("after 6 s: %+v, %+v; want unknown", first, second)
		}
		if late := publishOne(2); !late.is(propose.Rejected) {
			t.Errorf("new after 6 s: %+v; want rejected", late)
		}

		failpoint.Disarm()
		time.Sleep(2 * time.Second)
		synctest.Wait()
		again, next := publishOne(1), publishOne(2)
		time.Sleep(time.Second)
		synctest.Wait()
		if again.err != nil || again.result.Status != apply.StatusDuplicate || next.err != nil ||
			next.result.Offset != 2 {
			t.Errorf("after the disk answered: %+v, %+v", again, next)
		}

		if first.answers != 1 || second.answers != 1 || failed.get() != nil {
			t.Errorf("%d and %d answers, fail-stop %v", first.answers, second.answers, failed.get())
		}
	})
}

// TestDiskHangs: an append that takes 10 s ends the process, and nothing is acknowledged.
func TestDiskHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failed report
		n, publishOne := hangingNode(t, &failed)
		defer n.Stop()
		defer failpoint.Disarm()

		first := publishOne(0)
		time.Sleep(9 * time.Second)
		synctest.Wait()
		if failed.get() != nil {
			t.Errorf("after 9 s: %v", failed.get())
		}

		time.Sleep(2 * time.Second)
		synctest.Wait()
		if !errors.Is(failed.get(), propose.ErrStalled) || !first.is(propose.Unknown) {
			t.Errorf("after 11 s: fail-stop %v, %+v", failed.get(), first)
		}
	})
}

// TestTwoWritesHang: a hanging write is detected although a concurrent one has returned.
func TestTwoWritesHang(t *testing.T) {
	suite.StartsNode(t)
	synctest.Test(t, func(t *testing.T) {
		var failed report
		n, err := clustertest.OpenOptions(t.Context(), storage.Options{OnFatal: failed.set},
			cluster.Options{Dir: t.TempDir(), OnFatal: failed.set})
		if err != nil {
			t.Fatal(err)
		}
		defer n.Stop()

		n.Replica.Hang()
		n.Replica.Hang()()
		time.Sleep(11*time.Second + time.Millisecond)
		synctest.Wait()
		if !errors.Is(failed.get(), propose.ErrStalled) {
			t.Errorf("after 11 s: %v", failed.get())
		}
	})
}

// TestDiskStallsLater: the replica uses the configured limits.
func TestDiskStallsLater(t *testing.T) {
	suite.StartsNode(t)
	synctest.Test(t, func(t *testing.T) {
		var failed report
		n, err := clustertest.OpenOptions(t.Context(), storage.Options{OnFatal: failed.set},
			cluster.Options{Dir: t.TempDir(), OnFatal: failed.set, StallReject: time.Minute, StallEnd: 2 * time.Minute})
		if err != nil {
			t.Fatal(err)
		}
		defer n.Stop()

		n.Replica.Hang()
		at := func(name topic.Name, after time.Duration) *pendingReply {
			time.Sleep(after)
			a := proposeNote(n.Replica, state.Encode(
				&state.CreateTopic{Name: name, Spec: protocol.TopicSpec{Partitions: 1}, By: "test"}))
			time.Sleep(time.Second)
			synctest.Wait()
			return a
		}

		if a := at("soon", 55*time.Second); a.answers != 1 || a.err != nil {
			t.Errorf("after 55 s: %+v", a)
		}
		if a := at("late", 10*time.Second); !a.is(propose.Rejected) {
			t.Errorf("after 65 s: %+v", a)
		}

		time.Sleep(50 * time.Second)
		if failed.get() != nil {
			t.Errorf("after 115 s: %v", failed.get())
		}

		time.Sleep(10 * time.Second)
		synctest.Wait()
		if !errors.Is(failed.get(), propose.ErrStalled) {
			t.Errorf("after 125 s: %v", failed.get())
		}
	})
}
