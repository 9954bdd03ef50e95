package integration

import (
	"errors"
	"io"
	"net"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestCloseClosesEverything: when Close returns, nothing of a client is left that published, subscribed, answered
// requests and held records of a group: no connection to any node, no goroutine.
func TestCloseClosesEverything(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *testCluster) {
		c := s.dial(s.follower())
		if _, err := c.Publish(t.Context(), "jobs", client.Record{Body: []byte("1")}); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Subscribe(t.Context(), client.SubscribeOptions{Topics: []string{"jobs"}}); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Groups().Create(t.Context(), "workers", client.GroupSpec{Topics: []string{"jobs"}},
			client.Earliest()); err != nil {
			t.Fatal(err)
		}

		k, err := c.OpenConsumer(t.Context(), "workers", client.ConsumeOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := k.Next(t.Context()); err != nil { // held, and never settled
			t.Fatal(err)
		}

		respond(t, c, "prices", client.RespondOptions{}, echo)
		if _, err := c.Request(t.Context(), "prices", client.Record{}); err != nil {
			t.Fatal(err)
		}
		if err := c.Close(t.Context()); err != nil {
			t.Error(err)
		}

		s.mu.Lock()
		for address, conns := range s.conns {
			for _, conn := range conns {
				conn.SetDeadline(time.Now().Add(time.Second))
				if _, err := conn.Write([]byte{0}); !errors.Is(err, io.ErrClosedPipe) &&
					!errors.Is(err, net.ErrClosed) {
					t.Errorf("a connection to %s is open: %v", address, err)
				}
			}
		}
		s.mu.Unlock()

		synctest.Wait()
		stacks := make([]byte, 8<<20)
		for stack := range strings.SplitSeq(string(stacks[:runtime.Stack(stacks, true)]), "\n\n") {
			if strings.Contains(stack, "waxwing/client.(") {
				t.Errorf("left behind:\n%s", stack)
			}
		}
	})
}
