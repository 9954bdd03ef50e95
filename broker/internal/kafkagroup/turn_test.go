package kafkagroup_test

import (
	"context"
	"fmt"
	"iter"
	"log/slog"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/kafkagroup"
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
	limit := max(1, runtime.GOMAXPROCS(0)/2)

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
			if most, done := busy.take(); most > limit || done != groups {
				f.Errorf("%s: %d groups have worked, up to %d at once; want %d, and at most %d", event, done, most, groups,
					limit)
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
