package leader_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/waxwing-mq/waxwing/cluster/leader"
)

// TestLead: the work of a leader begins when it is ready and ends with its term, and no time passes for either.
func TestLead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s leader.Source
		var begun, ended atomic.Int32
		go s.Lead(t.Context(), func(ctx context.Context) {
			begun.Add(1)
			<-ctx.Done()
			ended.Add(1)
		})

		for _, step := range []struct {
			leader.Info
			begun, ended int32
		}{
			{leader.Info{Term: 1, Self: true}, 0, 0},
			{leader.Info{Term: 1, Self: true, Ready: true}, 1, 0},
			{leader.Info{Term: 1, Self: true, Ready: true}, 1, 0},
			{leader.Info{Term: 2, Self: true, Ready: true}, 2, 1},
			{leader.Info{}, 2, 2},
		} {
			s.Set(step.Info)
			synctest.Wait()
			if begun.Load() != step.begun || ended.Load() != step.ended {
				t.Fatalf("%+v: %d begun, %d ended", step, begun.Load(), ended.Load())
			}
		}
	})
}

// TestAwaitReady: on a node that was just elected the answer waits for the outcome.
func TestAwaitReady(t *testing.T) {
	for _, next := range []leader.Info{{}, {Self: true, Ready: true}} {
		synctest.Test(t, func(t *testing.T) {
			var s leader.Source
			s.Set(leader.Info{Self: true})
			ready := make(chan bool, 1)
			go func() { ready <- s.AwaitReady(t.Context()) }()
			synctest.Wait()
			early := len(ready) > 0
			s.Set(next)
			if got := <-ready; early || got != next.Ready {
				t.Errorf("%+v: ready %v, too early %v", next, got, early)
			}
		})
	}
}
