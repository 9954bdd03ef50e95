package propose_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/leader"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
)

// TestSubmitterAppendsPublishThatIsAlone holds each Append, and looks whether Submit has returned meanwhile.
func TestSubmitterAppendsPublishThatIsAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var source leader.Source
		var appends, answers atomic.Int32
		var running sync.WaitGroup
		proceed, now := make(chan struct{}), propose.AuthVersion{Policy: 1}
		q := propose.NewQueue(propose.Options{Leader: &source, BytesMax: 1 << 20, Metrics: propose.NewMetrics(nil),
			Check:       func([]byte) error { return nil },
			CurrentAuth: func() (propose.AuthVersion, uint64) { return now, 0 },
			Append: func(cmds [][]byte) func() []propose.Reply {
				appends.Add(1)
				<-proceed
				return func() []propose.Reply { return make([]propose.Reply, len(cmds)) }
			}})
		source.Set(leader.Info{Self: true, Ready: true})
		ctx, stop := context.WithCancel(t.Context())
		defer running.Wait()
		defer stop()
		defer close(proceed)
		running.Go(func() { q.Run(ctx) })
		publish := state.AppendPublish(nil, &producerstate.Publish{})
		submit := func(what string, auth propose.AuthVersion, cmd []byte, wantItself bool) {
			t.Helper()
			var returned atomic.Bool
			synctest.Wait()
			running.Go(func() {
				q.SubmitRechecked(auth, func() (propose.AuthVersion, bool) { return now, true }, nil, cmd,
					func(_ apply.Result, _ uint64, err error) {
						if err == nil {
							answers.Add(1)
						}
					})
				returned.Store(true)
			})
			synctest.Wait()
			if returned.Load() == wantItself {
				t.Fatalf("%s: appended by its submitter: %v, want %v", what, !wantItself, wantItself)
			}
		}
		alone := func(what string, auth propose.AuthVersion, cmd []byte, wantItself bool) {
			t.Helper()
			submit(what, auth, cmd, wantItself)
			proceed <- struct{}{}
		}
		alone("the first publish", now, publish, false)
		alone("the second", now, publish, true)
		alone("another command", now, []byte{byte(state.CommandRecover)}, false)
		alone("a publish under an old policy", propose.AuthVersion{}, publish, false)

		submit("the first of two", now, publish, true)
		submit("the second of two", now, publish, false)
		if n := appends.Load(); n != 5 {
			t.Fatalf("%d entries were begun, want 5: the second of two must not overtake the first", n)
		}
		proceed <- struct{}{}
		proceed <- struct{}{}
		alone("the first after a burst", now, publish, false)

		submit("the last of a term", now, publish, true)
		source.Set(leader.Info{})
		synctest.Wait()
		proceed <- struct{}{}
		synctest.Wait()
		if answers.Load() != 8 {
			t.Errorf("%d commands are done, want 8", answers.Load())
		}
	})
}
