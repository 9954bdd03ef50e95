package accept_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/identity/accept"
)

func TestPaceDelaysOnlyTheBurstOfOneHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := accept.NewLimiter(2, 1000)
		busy := from{host: "10.0.0.1"}.RemoteAddr()
		wantDelay := func(what, host string, want time.Duration) {
			began := time.Now()
			done := l.Pace(t.Context(), from{host: host}.RemoteAddr())
			done()
			if got := time.Since(began); got != want {
				t.Errorf("%s has waited %v, want %v", what, got, want)
			}
		}

		time.AfterFunc(time.Second, l.Pace(t.Context(), busy))
		wantDelay("the second connection", "10.0.0.1", time.Second)

		l.Pace(t.Context(), busy)
		wantDelay("a connection behind a stalled handshake", "10.0.0.1", 5*time.Second)

		// Hosts are hashed into groups, so some of these may share the group of the busy one.
		delayed := 0
		for _, host := range []string{"10.0.1.1", "10.0.2.1", "10.0.3.1", "10.0.4.1", "10.0.5.1"} {
			began := time.Now()
			l.Pace(t.Context(), from{host: host}.RemoteAddr())()
			if time.Since(began) > 0 {
				delayed++
			}
		}
		if delayed == 5 {
			t.Error("all other hosts have waited")
		}

		for range 8 {
			go l.Pace(t.Context(), busy)
		}
		synctest.Wait()
		wantDelay("a connection beyond those that may wait", "10.0.0.1", 0)
	})
}
