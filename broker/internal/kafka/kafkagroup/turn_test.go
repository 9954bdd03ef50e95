package kafkagroup_test

import (
	"context"
	"fmt"
	"iter"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// crowd counts pieces of work that take a millisecond each, and how many of them overlap.
type crowd struct {
	mu                  sync.Mutex
	running, most, done int
}

func (c *crowd) work() bool {
	c.mu.Lock()
	c.running++
	c.most = max(c.most, c.running)
	c.mu.Unlock()

	time.Sleep(time.Millisecond)

	c.mu.Lock()
	defer c.mu.Unlock()
	c.running--
	c.done++
	return true
}

// take returns the counts, and begins new ones.
func (c *crowd) take() (most, done int) {
	c.mu.Lock()
	defer c.mu.Unlock()

	most, done = c.most, c.done
	c.most, c.done = 0, 0
	return most, done
}

// TestGroupsLeaveCoresForRaft: an election, a revocation and the periodic check give work to all groups in the same
// instant. If all of them ran at once, raft's heartbeats would wait behind them.
func TestGroupsLeaveCoresForRaft(t *testing.T) {
	const groups = 200

	withTopic(t, func(f *fixture) {
		for i := range groups {
			_, err := f.ConsumerHeartbeat(topic.Name(fmt.Sprint("g", i)), f.client("a", "").ConsumerHeartbeat)
			f.want(err, nil)
		}
		f.stepDown()

		var busy crowd
		allowed := func(string, []byte, topic.Name, iter.Seq[topic.Name]) bool { return busy.work() }
		mayRead := func(string) func(topic.Name) bool { return func(topic.Name) bool { return busy.work() } }
		next := kafkagroup.New(f.replica, allowed, mayRead, 0, func() {}, slog.New(slog.DiscardHandler))

		wantTurns := func(event string, within time.Duration) {
			time.Sleep(within)
			synctest.Wait()
			if most, done := busy.take(); most != 1 || done != groups {
				f.Errorf("%s: %d groups have worked, up to %d at once; want %d, one at a time", event, done, most, groups)
			}
		}

		ctx, cancel := context.WithCancel(f.Context())
		defer cancel()
		go next.Lead(ctx)
		wantTurns("election", time.Second)

		next.Recheck()
		wantTurns("revocation", time.Second)
		wantTurns("periodic check", 4*time.Second)
	})
}

// TestSlowChecksSpareTheNeighbour: the checks of a tenant's groups take longer than their period. Another group's
// heartbeats do not wait for them, and its revoked member is still removed at once.
func TestSlowChecksSpareTheNeighbour(t *testing.T) {
	withTopic(t, func(f *fixture) {
		for i := range 8 {
			slow := f.client("a", "")
			slow.Names = []topic.Name{"slow"}
			slow.SessionTimeout = 30 * time.Minute
			_, err := f.ConsumerHeartbeat(topic.Name(fmt.Sprint("slow", i)), slow.ConsumerHeartbeat)
			f.want(err, nil)
		}

		thief := f.client("a", "")
		thief.Chain = []byte("stolen")
		f.want(thief.beat(), nil)

		f.rightDelay.Store(int64(3 * time.Second))
		began := time.Now()
		f.run(20*time.Second, thief)
		if took := time.Since(began); took != 20*time.Second {
			f.Errorf("the heartbeats have waited for %v, want no wait", took-20*time.Second)
		}

		f.denied.Store("stolen", true)
		f.Recheck()
		time.Sleep(time.Second)
		f.want(thief.beat(), kafkagroup.ErrUnknownMember)

		// A bubble must outlast the checks that are still running.
		f.rightDelay.Store(0)
		time.Sleep(time.Minute)
	})
}
