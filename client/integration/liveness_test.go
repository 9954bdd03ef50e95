package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// vanish takes a node's machine off all networks: nothing that was sent arrives, and no connection ends.
func (c *testCluster) vanish(n *brokertest.Node) {
	host, _, _ := strings.Cut(n.Addr, ":")
	c.Clients.Hold("app", host)
	c.Clients.Hold(host, "app")
	id, _, _ := strings.Cut(n.Addr, ".")
	for _, other := range c.IDs {
		if other != id {
			c.Peers.Hold(id, other)
			c.Peers.Hold(other, id)
		}
	}
}

// reappear brings it back, so that the test can end.
func (c *testCluster) reappear(n *brokertest.Node) {
	host, _, _ := strings.Cut(n.Addr, ":")
	c.Clients.Release("app", host)
	c.Clients.Release(host, "app")
	id, _, _ := strings.Cut(n.Addr, ".")
	for _, other := range c.IDs {
		if other != id {
			c.Peers.Release(id, other)
			c.Peers.Release(other, id)
		}
	}
}

// TestMachineVanishes: the machine of a node is gone, and no connection to it ended. Clients that publish there go on
// at another node within 8 s, and those that only wait for records within 12 s. Each record is there once, in order.
func TestMachineVanishes(t *testing.T) {
	suite.Need(t, suite.Full)
	for name, pick := range map[string]func(*testCluster) *brokertest.Node{
		"leader": func(s *testCluster) *brokertest.Node { return s.Leader() }, "follower": (*testCluster).follower} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(t *testing.T, s *testCluster) {
				const before, after = 20, 40
				gone := pick(s)
				admin := s.dial(gone)
				if _, err := admin.Topics().Create(t.Context(), "orders", client.TopicSpec{}); err != nil {
					t.Fatal(err)
				}

				there := func(o *client.Options) {
					o.Dialer, o.StayOnServer = s.Clients.From("app"),
						name == "follower"
				}

				writer, reader := s.dial(gone, there), s.dial(gone, there)
				sub := subscribe(t, reader,
					client.SubscribeOptions{Topics: []string{"orders"}, From: client.Earliest()})
				var bodies []string
				publish := func() {
					body := fmt.Sprint("record ", len(bodies))
					if _, err := writer.Publish(t.Context(), "orders", client.Record{Body: []byte(body)}); err != nil {
						t.Fatal(err)
					}
					bodies = append(bodies, body)
				}

				var seen []string
				read := func() {
					m, err := sub.Next(t.Context())
					if err != nil {
						t.Fatal(err)
					}
					seen = append(seen, string(m.Body))
				}

				for range before {
					publish()
					read()
				}

				s.vanish(gone)
				defer s.reappear(gone)

				start := time.Now()
				publish()
				if took := time.Since(start); took > 8*time.Second {
					t.Errorf("a record was acknowledged %v after the machine was gone", took)
				}

				read()
				if took := time.Since(start); took > 12*time.Second {
					t.Errorf("a record was delivered %v after the machine was gone", took)
				}

				for len(bodies) < after {
					publish()
					read()
				}

				if !slices.Equal(seen, bodies) {
					t.Errorf("published %q, delivered %q", bodies, seen)
				}
			})
		})
	}
}
