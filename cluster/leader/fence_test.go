package leader_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/leader"
)

// A frozen process runs no code, so time passes without any call.
func TestFormerLeaderIsFencedAsSoonAsItThaws(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s leader.Source
		s.OnHeartbeat()
		s.Set(leader.Info{Self: true})
		old := s.Fence()
		want := func(when string, since leader.Fence, fenced bool) {
			t.Helper()
			if s.IsFenced(since) != fenced {
				t.Errorf("%s: fenced is %v", when, !fenced)
			}
		}

		time.Sleep(time.Hour)
		s.BeginTransfer()
		s.Set(leader.Info{ID: "next"})
		want("after the transfer", old, false)
		s.OnHeartbeat()
		want("after the next leader's heartbeat", old, false)

		time.Sleep(10 * time.Second)
		want("thawed", old, true)
		s.OnHeartbeat()
		want("thawed, after a heartbeat", old, true)
		want("a new connection", s.Fence(), false)
	})
}
