package client_test

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/memnet"
)

// The client is given the first address. All have the host that the fake brokers' certificates name.
const (
	configured = "broker.test:1"
	memberA    = "broker.test:2"
	memberB    = "broker.test:3"
)

// sites is a client whose addresses the test points at fake brokers. An address without a route refuses connections.
type sites struct {
	*fixture
	routes sync.Map // maps an address to a route
}

type route struct {
	to    *site
	delay time.Duration
}

const silent = 24 * time.Hour // the delay of an address behind a firewall

type site struct {
	*fakeBroker
	network memnet.Network
}

func withSites(t *testing.T, test func(*testing.T, *sites)) {
	synctest.Test(t, func(t *testing.T) {
		s := &sites{fixture: newFixture(t)}
		s.options.Servers = []string{configured}
		s.options.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
			r, ok := s.routes.Load(address)
			if !ok {
				return nil, errors.New("connection refused")
			}

			select {
			case <-time.After(r.(route).delay):
				return r.(route).to.network.DialContext(ctx, network, fakeAddr)
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
		test(t, s)
	})
}

// start starts a cluster that announces these members, if there are any.
func (s *sites) start(cluster string, members ...string) *site {
	b := new(site)
	b.fakeBroker = startFake(s.t, &b.network, s.broker.tls)
	b.create("orders", 1)

	b.mu.Lock()
	defer b.mu.Unlock()

	b.cluster = cluster
	b.onFrame = func(c *fakeConn, id uint64, m protocol.Message) bool {
		if m.Kind() != protocol.KindHello || len(members) == 0 {
			return false
		}
		b.hello(c, id)
		c.send(0, &protocol.Members{Cluster: cluster, Addresses: members})
		return true
	}
	return b
}

func (b *site) revokeAll() *site {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.refuse = &protocol.Refused{Code: protocol.CodeRevoked}
	return b
}

// learn returns a client that has learned these members of the cluster "old". Afterwards no address has a route.
func (s *sites) learn(members ...string) (*client.Client, *site) {
	old := s.start("old", members...)
	s.routes.Store(configured, route{to: old})
	c := s.dial()
	synctest.Wait()

	s.routes.Clear()
	return c, old
}

// wantAt checks where the client is after some time. An empty server means that it has no connection.
func (s *sites) wantAt(c *client.Client, after time.Duration, want string) {
	s.t.Helper()
	time.Sleep(after)

	got := ""
	if _, connected := c.ConnectionState(); connected {
		got = c.Welcome().Server
	}
	if got != want {
		s.t.Fatalf("after %v the client is at %q, want %q", after, got, want)
	}
}

func TestWhereAClientReconnects(t *testing.T) {
	const otherHost = "other.test:1"
	type routes map[string]route
	for name, test := range map[string]struct {
		routes func(s *sites, old *site) routes
		after  time.Duration
		want   string
	}{
		"at once to a member if its server is down": {func(_ *sites, old *site) routes {
			return routes{memberA: {to: old}}
		}, 100 * time.Millisecond, memberA},
		"past silent addresses": {func(_ *sites, old *site) routes {
			return routes{configured: {old, silent}, memberA: {old, silent}, memberB: {to: old}}
		}, 1600 * time.Millisecond, memberB},
		"to a distant new site, although the old one is near": {func(s *sites, old *site) routes {
			return routes{configured: {s.start("new"), 900 * time.Millisecond}, memberA: {to: old}}
		}, time.Second, configured},
		"not to another cluster at a learned address": {func(s *sites, _ *site) routes {
			return routes{memberA: {to: s.start("other")}}
		}, time.Minute, ""},
		"not to a host that the certificate does not name": {func(_ *sites, old *site) routes {
			return routes{otherHost: {to: old}}
		}, time.Minute, ""},
		"not to the old site if the new one has revoked it": {func(s *sites, old *site) routes {
			return routes{configured: {to: s.start("new").revokeAll()}, memberA: {to: old}}
		}, time.Minute, ""},
		"nor if that refusal comes during the attempt at the old site": {func(s *sites, old *site) routes {
			return routes{configured: {s.start("new").revokeAll(), 2 * time.Second}, memberA: {old, 2 * time.Second}}
		}, time.Minute, ""},
	} {
		t.Run(name, func(t *testing.T) {
			withSites(t, func(_ *testing.T, s *sites) {
				c, old := s.learn(memberA, memberB, otherHost)
				for address, r := range test.routes(s, old) {
					s.routes.Store(address, r)
				}

				old.cut()
				s.wantAt(c, test.after, test.want)
			})
		})
	}
}

func TestSilentAddressDoesNotDelayTheReturnOfAnother(t *testing.T) {
	for quiet, returns := range map[string]string{configured: memberA, memberA: configured} {
		withSites(t, func(_ *testing.T, s *sites) {
			c, old := s.learn(memberA)
			s.routes.Store(quiet, route{old, silent})
			old.cut()

			// The address returns just after its first attempt has failed.
			if returns == memberA {
				time.Sleep(time.Second)
			}
			s.wantAt(c, 80*time.Millisecond, "")
			s.routes.Store(returns, route{to: old})
			s.wantAt(c, 500*time.Millisecond, returns)
		})
	}
}

func TestClientForgetsFormerMembers(t *testing.T) {
	// The same cluster sends another list. A new cluster sends none.
	for cluster, members := range map[string][]string{"old": {memberB}, "new": nil} {
		withSites(t, func(_ *testing.T, s *sites) {
			s.options.MemberCache = &client.MemberCache{File: filepath.Join(t.TempDir(), "members")}
			c, old := s.learn(memberA)
			next := s.start(cluster, members...)
			s.routes.Store(configured, route{to: next})
			s.routes.Store(memberA, route{to: old})
			old.cut()
			s.wantAt(c, time.Second, configured)

			s.routes.Delete(configured)
			next.cut()
			s.wantAt(c, time.Minute, "")

			s.options.MemberCache = &client.MemberCache{File: s.options.MemberCache.File}
			if _, err := client.Dial(s.t.Context(), s.options); err == nil {
				s.t.Error("the file leads to a former member")
			}
		})
	}
}

func TestDiscoveryCanBeDisabled(t *testing.T) {
	withSites(t, func(_ *testing.T, s *sites) {
		s.options.DisableDiscovery = true
		c, old := s.learn(memberA)
		s.routes.Store(memberA, route{to: old})
		old.cut()
		s.wantAt(c, time.Minute, "")
	})
}

func TestRefusalAtLearnedAddressesCountsOnlyIfAllAgree(t *testing.T) {
	withSites(t, func(t *testing.T, s *sites) {
		c, old := s.learn(memberA, memberB)
		refusing := route{to: s.start("other").revokeAll()}
		s.routes.Store(memberA, refusing)
		old.cut()
		synctest.Wait()

		_, err := c.Topics().Get(t.Context(), "orders")
		if !errors.Is(err, client.ErrTimeout) || errors.Is(err, client.ErrRevoked) {
			t.Errorf("one of two refuses: %v, want a timeout", err)
		}

		s.routes.Store(memberB, refusing)
		_, err = c.Topics().Get(t.Context(), "orders")
		if !errors.Is(err, client.ErrRevoked) {
			t.Errorf("both refuse: %v, want that refusal", err)
		}
	})
}

func TestNextRunPublishesOnlyToTheClusterOfItsCache(t *testing.T) {
	withSites(t, func(t *testing.T, s *sites) {
		file := filepath.Join(t.TempDir(), "members")
		check(t, os.WriteFile(file, []byte(`{"cluster": "cut off`), 0o600))
		s.options.MemberCache = &client.MemberCache{File: file}
		_, old := s.learn(memberA, memberB)

		other := s.start("other")
		s.routes.Store(memberA, route{to: other})
		s.routes.Store(memberB, route{old, time.Second})
		s.options.MemberCache = &client.MemberCache{File: file}
		c, _, err := client.DialPublish(t.Context(), s.options, "orders", client.Record{Body: body(0)})
		check(t, err)
		check(t, c.Close(t.Context()))

		synctest.Wait()
		if got := old.records("orders", 0); len(got) != 1 || other.hellos != 1 || other.publishes != 0 {
			t.Errorf("the cluster has %q; the other got %d HELLO and %d PUBLISH", got, other.hellos, other.publishes)
		}
	})
}

func TestRecordWithUnknownOutcomeGoesToNoLearnedAddress(t *testing.T) {
	withSites(t, func(t *testing.T, s *sites) {
		s.options.MemberCache = new(client.MemberCache)
		_, old := s.learn(memberA)

		mute := s.start("old")
		mute.onFrame = func(*fakeConn, uint64, protocol.Message) bool { return true }
		s.routes.Store(configured, route{to: mute})
		s.routes.Store(memberA, route{to: old})

		_, _, err := client.DialPublish(t.Context(), s.options, "orders", client.Record{Body: body(0)})
		if _, unknown := errors.AsType[*client.UnknownOutcomeError](err); !unknown {
			t.Errorf("got %v, want an unknown outcome", err)
		}
	})
}

func TestFencedClusterIsALastResortAndIsLeft(t *testing.T) {
	withSites(t, func(_ *testing.T, s *sites) {
		s.options.AcceptFenced = true
		c, serving := s.learn(memberA)

		fenced := s.start("older")
		fenced.onFrame = func(conn *fakeConn, id uint64, m protocol.Message) bool {
			if m.Kind() != protocol.KindHello {
				return false
			}
			conn.send(id, &protocol.Welcome{Version: 1, Limits: fenced.limits, Cluster: "older", ReplacedBy: "old"})
			return true
		}
		s.routes.Store(configured, route{to: fenced})
		serving.cut()
		s.wantAt(c, time.Minute, configured)

		s.routes.Store(memberA, route{to: serving})
		s.wantAt(c, 5*time.Second, memberA)
	})
}

func TestPublishingLeavesTheLeaderOfTheOldCluster(t *testing.T) {
	withSites(t, func(t *testing.T, s *sites) {
		const leaderAddress = memberA
		startNode := func(address string) *site {
			n := s.start("old")
			n.onFrame = func(conn *fakeConn, id uint64, m protocol.Message) bool {
				if m.Kind() != protocol.KindHello {
					return false
				}
				conn.send(id, &protocol.Welcome{Version: 1, Limits: n.limits, Cluster: "old", Node: address,
					Leader: leaderAddress})
				return true
			}
			s.routes.Store(address, route{to: n})
			return n
		}
		follower := startNode(configured)
		leader := startNode(leaderAddress)

		s.options.Servers = []string{configured, leaderAddress}
		c := s.dial()
		check(t, errOf(c.Publish(t.Context(), "orders", client.Record{Body: body(0)})))
		time.Sleep(5 * time.Second)
		synctest.Wait()
		if leader.connectionCount() != 1 {
			t.Fatal("publishing has not moved to the leader")
		}

		// The connection to the old leader stays intact.
		s.routes.Delete(leaderAddress)
		s.routes.Store(configured, route{to: s.start("new")})
		follower.cut()
		s.wantAt(c, 5*time.Second, configured)
		if leader.connectionCount() != 0 {
			t.Error("the client still publishes to the old cluster")
		}
	})
}

func (b *site) connectionCount() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.conns)
}
