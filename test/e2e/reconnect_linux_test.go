package e2e

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const (
	stormTopic      = "storm"
	stormIdentities = 4         // an identity may have 1,000 connections
	stormHandshakes = 32        // in progress at each node; further clients are refused and try again
	stormMemory     = 256 << 20 // of a broker
)

// TestReconnectStormIsServed connects thousands of clients to the leader and kills it. All reconnect to the other two
// nodes at once, resume their TLS sessions and miss no record, although only a few handshakes may be in progress.
// Memory stays within its limit, and clients of the other nodes keep publishing. In the nightly suite all are back
// within 30 s.
//
// Catalogue: O-02.
func TestReconnectStormIsServed(t *testing.T) {
	suite.Need(t, suite.Full, "O-02")
	count := suite.Pick(0, 200, 2000)
	s := newThreeNodes(t)
	for _, name := range threeNames {
		s.Spawn(name, fmt.Sprint("WAXWING_LIMITS_HANDSHAKES_AT_ONCE=", stormHandshakes))
	}
	s.Await(threeNames...)
	s.share(s.keepsSession("visitor"))
	leader := s.Leader()
	lost := slices.Index(threeNames, leader)

	j := beginJournal(t, s.dialFrom("orders", lost+1), "")
	<-j.acked

	h := newSubscriberSet(s, count, lost)
	t.Logf("%d clients at %s: connected within %v", count, leader, h.connect(t, leader))
	publisher := s.dialFrom("publisher", lost+1)
	h.checkDelivery(t, publisher, "before")
	var peak atomic.Int64
	measureMemory := func() {
		for name, p := range s.Processes() {
			if name != leader {
				peak.Store(max(peak.Load(), anonymousMemory(p.PID())))
			}
		}
	}
	measureMemory()
	start := time.Now()
	s.Kill(leader)
	resumed := h.back(t, leader)
	took := time.Since(start)
	measureMemory()
	t.Logf("all are back after %v, %d of %d with their sessions resumed, %d MiB of memory at most", took, resumed,
		count, peak.Load()>>20)
	if resumed < count*9/10 { // a client that gives up during a handshake starts again without a session
		t.Errorf("only %d of %d sessions were resumed", resumed, count)
	}
	if suite.Current() >= suite.Nightly && took > 30*time.Second {
		t.Errorf("all are back after %v", took)
	}
	h.checkDelivery(t, publisher, "after")
	measureMemory()
	if peak.Load() > stormMemory {
		t.Errorf("a broker has %d bytes of memory, at most %d are expected", peak.Load(), stormMemory)
	}

	j.some(1)
	j.verify(s.brokerProcess, j.end())
}

// subscriberSet is many clients, each with a subscription.
type subscriberSet struct {
	s       *threeNodes
	options []client.Options
	clients []*client.Client
	subs    []*client.Subscription
}

// newSubscriberSet creates clients that prefer one node.
func newSubscriberSet(s *threeNodes, count, first int) *subscriberSet {
	h := &subscriberSet{s: s, clients: make([]*client.Client, count), subs: make([]*client.Subscription, count)}
	for i := range stormIdentities {
		s.issue(ca.Request{Name: fmt.Sprint("storm-", i)})
	}

	for i := range count {
		name := fmt.Sprint("storm-", i%stormIdentities)
		o := client.Options{CertFile: s.path(name + ".crt"), KeyFile: s.path(name + ".key"),
			CAFile: s.path("roots.crt"), ServerName: "localhost", RequestTimeout: -1, DialTimeout: time.Minute}
		for n := range threeNames { // half of the clients continue with each of the others
			o.Servers = append(o.Servers, s.client((first+n*(1+i%2))%len(threeNames)))
		}
		h.options = append(h.options, o)
	}

	return h
}

// each calls a function for all clients at once.
func (s *subscriberSet) each(t *testing.T, do func(ctx context.Context, i int) error) {
	t.Helper()
	var work sync.WaitGroup
	for i := range s.options {
		work.Go(func() {
			if err := do(t.Context(), i); err != nil {
				t.Errorf("client %d: %v", i, err)
			}
		})
	}

	work.Wait()
	if t.Failed() {
		t.FailNow()
	}
}

// connect connects all clients to one node, each with a subscription.
func (s *subscriberSet) connect(t *testing.T, node string) time.Duration {
	t.Helper()
	admin := s.s.dial("admin")
	if _, err := admin.Topics().Create(t.Context(), stormTopic, client.TopicSpec{}); err != nil {
		t.Fatal(err)
	}

	start := time.Now()
	places := make(chan struct{}, stormHandshakes/2) // stay below the limit: a refused client would go to the next node
	s.each(t, func(ctx context.Context, i int) (err error) {
		places <- struct{}{}
		defer func() { <-places }()

		// On a slow machine, the attempt at the next node may win.
		for {
			if s.clients[i], err = client.Dial(ctx, s.options[i]); err != nil {
				return err
			}
			if s.clients[i].Welcome().Node == node {
				break
			}
			s.clients[i].Close(ctx)
		}

		s.subs[i], err = s.clients[i].Subscribe(ctx, client.SubscribeOptions{Topics: []string{stormTopic},
			OnEvent: func(client.Event) {}})
		return err
	})

	took := time.Since(start)
	s.s.t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		for _, c := range s.clients {
			c.Close(ctx)
		}
	})
	return took
}

// checkDelivery publishes a record that every client must receive next.
func (s *subscriberSet) checkDelivery(t *testing.T, publisher *client.Client, word string) {
	t.Helper()
	if _, err := publisher.Publish(t.Context(), stormTopic, client.Record{Body: []byte(word)}); err != nil {
		t.Fatal(err)
	}
	s.each(t, func(ctx context.Context, i int) error {
		m, err := s.subs[i].Next(ctx)
		if err == nil && string(m.Body) != word {
			err = fmt.Errorf("it hears %q, not %q", m.Body, word)
		}
		return err
	})
}

// back waits until all clients are connected to other nodes, and returns how many have resumed their sessions.
func (s *subscriberSet) back(t *testing.T, gone string) int {
	t.Helper()
	var resumed atomic.Int64
	s.each(t, func(ctx context.Context, i int) error {
		for {
			if _, err := s.clients[i].WhoAmI(ctx); err != nil {
				return err
			}
			if w := s.clients[i].Welcome(); w.Node != gone {
				if w.Resumed {
					resumed.Add(1)
				}
				return nil
			}
		}
	})

	return int(resumed.Load())
}
