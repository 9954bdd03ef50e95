package e2e

import (
	"context"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestPausedNodeServesNobodyRevoked pauses a follower for longer than its policy and revocations stay valid. Clients
// that were revoked meanwhile are already waiting at its port when it resumes. It must not serve them, whatever it has
// received by then.
func TestPausedNodeServesNobodyRevoked(t *testing.T) {
	suite.Need(t, suite.Nightly, "T-06")
	t.Parallel()
	s := newThreeNodes(t)
	s.Start(threeNames...)
	leader := s.Leader()
	follower := (slices.Index(threeNames, leader) + 1) % len(threeNames)
	s.issue(ca.Request{Name: "victim"})
	s.must("topic", "create", "orders")
	s.pause(threeNames[follower])
	s.must("cert", "revoke", s.path("victim.crt"))
	time.Sleep(16 * time.Second) // the real time limit is under test
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	var victims sync.WaitGroup
	options := client.Options{Servers: []string{s.client(follower)}, CertFile: s.path("victim.crt"),
		KeyFile: s.path("victim.key"), CAFile: s.path("roots.crt")}
	for range 20 {
		victims.Go(func() {
			c, err := client.Dial(ctx, options)
			if err == nil {
				t.Error("the node has welcomed a client that was revoked while it stood still")
				c.Close(ctx)
			}
		})
	}

	time.Sleep(time.Second) // their first bytes wait in its sockets
	if err := s.Process(threeNames[follower]).Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}

	back := time.Now()
	victims.Wait()
	s.dialOnly("orders", follower) // wait until it serves other clients again
	t.Logf("the node serves again after %v", time.Since(back).Round(time.Millisecond))
}
