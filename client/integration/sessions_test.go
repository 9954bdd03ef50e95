package integration

import (
	"errors"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	clientadmin "github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// resumedAt returns how many resumed handshakes a node has counted.
func resumedAt(t *testing.T, n *brokertest.Node) int {
	t.Helper()
	families, err := n.Registry.Gather()
	if err != nil {
		t.Fatal(err)
	}

	for _, family := range families {
		for _, m := range family.GetMetric() {
			if family.GetName() == "waxwing_handshakes_total" && m.GetLabel()[0].GetValue() == "resumed" {
				return int(m.GetCounter().GetValue())
			}
		}
	}
	return 0
}

func TestNewClientsResumeUntilTheyAreRevoked(t *testing.T) {
	n := brokertest.Start(t, brokertest.Options{})
	admin := n.Cluster.Native("admin")
	if _, err := admin.Topics().Create(t.Context(), "orders", client.TopicSpec{}); err != nil {
		t.Fatal(err)
	}

	options := nodeOptions(n, "orders")
	for range 20 {
		c, outcome, err := client.DialPublish(t.Context(), options, "orders", client.Record{})
		if err != nil {
			t.Fatal(err)
		}

		_, err = outcome.Wait(t.Context())
		if err := errors.Join(err, c.Close(t.Context())); err != nil {
			t.Fatal(err)
		}
	}

	if got := resumedAt(t, n); got != 19 {
		t.Errorf("the broker has resumed %d of 20 connections, want 19", got)
	}

	revocation := clientadmin.Revocation{Identity: "spiffe://test.example/client/orders"}
	revocations := clientadmin.New(admin).Revocations()
	if _, err := revocations.Add(t.Context(), revocation, clientadmin.RevokeOptions{}); err != nil {
		t.Fatal(err)
	}

	// The second attempt has the ticket that the first one got before it was refused.
	for range 2 {
		_, err := client.Dial(t.Context(), options)
		if refused, ok := errors.AsType[*client.RefusedError](err); !ok || refused.Code != protocol.CodeRevoked {
			t.Fatalf("after the revocation: got %v, want the refusal revoked", err)
		}
	}
}

func TestClientsResumeOnTheNextNode(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *testCluster) {
		time.Sleep(5 * time.Second) // until the nodes share a ticket key

		first := s.follower()
		var options client.Options
		running := s.dial(first, func(o *client.Options) { options = *o })
		s.Kill(first.ID)

		if _, err := running.WhoAmI(t.Context()); err != nil {
			t.Fatal(err)
		}
		dialNode(t, options) // A new client tries the dead node first.

		resumed := 0
		for _, n := range s.Nodes {
			resumed += resumedAt(t, n)
		}
		if resumed != 2 {
			t.Errorf("the other nodes have resumed %d connections, want those of both clients", resumed)
		}
	})
}
