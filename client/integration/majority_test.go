package integration

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// isolate cuts a node off from the other nodes. Its clients still reach it.
func (c *testCluster) isolate(n *brokertest.Node) (reconnect func()) {
	eachLink := func(change func(from, to string)) {
		for _, other := range c.IDs {
			if other != n.ID {
				change(n.ID, other)
				change(other, n.ID)
			}
		}
	}

	eachLink(c.Peers.Hold)
	return func() { eachLink(c.Peers.Release) }
}

// dialOnly connects a client that cannot move to another node.
func (c *testCluster) dialOnly(n *brokertest.Node) *client.Client {
	return c.dial(n, func(o *client.Options) {
		o.Servers = []string{n.Addr}
		o.StayOnServer = true
	})
}

func TestGroupAcknowledgementNeedsAMajority(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *testCluster) {
		s.createClusterGroup(1, client.GroupSpec{})
		leader := s.Leader()
		job := next(t, openConsumer(t, s.dialOnly(leader), 1))

		reconnect := s.isolate(leader)
		defer reconnect()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()

		err := job.AckSync(ctx)
		if _, unknown := errors.AsType[*client.UnknownOutcomeError](err); !unknown {
			t.Errorf("on a leader without followers: got %v, want an unknown outcome", err)
		}
	})
}

func TestLocalReadsAreStaleForAtMost15Seconds(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *testCluster) {
		writer := s.dialOnly(s.Leader())
		publish(t, writer, "orders", client.Record{})
		follower := s.follower()
		topics := s.dialOnly(follower).Topics()
		check(t, errOf(topics.Get(t.Context(), "orders"))) // The follower now has the first record.

		reconnect := s.isolate(follower)
		defer reconnect()
		publish(t, writer, "orders", client.Record{})

		time.Sleep(5 * time.Second)
		info, err := topics.Local().Get(t.Context(), "orders")
		if err != nil || info.Records != 1 {
			t.Errorf("after 5 s: got %d records, %v; want the one from before the isolation", info.Records, err)
		}

		time.Sleep(10 * time.Second)
		info, err = topics.Local().Get(t.Context(), "orders")
		if !errors.Is(err, client.ErrNoQuorum) {
			t.Errorf("after 15 s: got %d records, %v; want no quorum", info.Records, err)
		}
	})
}

// dialMoving connects a client to one node. After move, it is connected to another.
func (c *testCluster) dialMoving(from, to *brokertest.Node) (_ *client.Client, move func()) {
	var conn atomic.Pointer[net.Conn]
	moving := c.dial(from, func(o *client.Options) {
		o.Servers = []string{from.Addr}
		o.StayOnServer = true
		o.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
			if conn.Load() != nil {
				address = to.Addr
			}
			next, err := c.DialContext(ctx, network, address)
			conn.Store(&next)
			return next, err
		}
	})

	return moving, func() {
		check(c.t, (*conn.Load()).Close())
		time.Sleep(time.Second)
	}
}

func TestLocalReadIsNotOlderThanAGetOnAnotherNode(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *testCluster) {
		leader, follower := s.Leader(), s.follower()
		writer := s.dialOnly(leader)
		publish(t, writer, "orders", client.Record{})
		check(t, errOf(s.dialOnly(follower).Topics().Get(t.Context(), "orders")))
		reader, move := s.dialMoving(leader, follower)

		reconnect := s.isolate(follower)
		publish(t, writer, "orders", client.Record{})
		check(t, errOf(reader.Topics().Get(t.Context(), "orders")))
		move()

		time.AfterFunc(time.Second, reconnect)
		info, err := reader.Topics().Local().Get(t.Context(), "orders")
		if err != nil || info.Records != 2 {
			t.Errorf("got %d records, %v; want both that the leader has shown", info.Records, err)
		}
	})
}

func TestLocalReadShowsARecordThatWasSetAsideOnAnotherNode(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *testCluster) {
		s.createClusterGroup(1, client.GroupSpec{})
		leader, follower := s.Leader(), s.follower()
		check(t, errOf(s.dialOnly(follower).Groups().Get(t.Context(), "billing")))
		operator, move := s.dialMoving(leader, follower)
		record := client.RecordPosition{Topic: "orders"}

		reconnect := s.isolate(follower)
		check(t, operator.Groups().SetAside(t.Context(), "billing", record))
		move()

		time.AfterFunc(time.Second, reconnect)
		status, err := operator.Groups().Local().RecordStatus(t.Context(), record)
		check(t, err)
		if got := status.Groups[0].State; got != protocol.RecordDead {
			t.Errorf("the record is %s, want %s", got, protocol.RecordDead)
		}
	})
}
