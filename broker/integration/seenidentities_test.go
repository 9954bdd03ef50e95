package integration

import (
	"encoding/hex"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestRevokedUnseen: the admin learns whether any node has seen the subject of a revocation. A misspelt name is revoked
// all the same, in advance.
func TestRevokedUnseen(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		time.Sleep(3 * time.Second) // until each node has a link to the others
		ids := leaderFirst(s)
		cert := s.PKI.Client("orders")
		r := s.Nodes[ids[1]].Connect(t, cert)
		r.Hello()
		r.Close()
		key := identity.SPKIHash(cert.Leaf)
		admin := s.Nodes[ids[2]].Dial(t, "admin")

		for _, c := range []struct {
			entry protocol.Revocation
			seen  bool
		}{
			{protocol.Revocation{Identity: cert.ID + "s"}, false},
			{protocol.Revocation{SPKI: hex.EncodeToString(key[1:]) + "00"}, false},
			{protocol.Revocation{Serial: "abc", Issuer: cert.Leaf.Issuer.String()}, false},
			{protocol.Revocation{Identity: cert.ID}, true},
			{protocol.Revocation{SPKI: hex.EncodeToString(key[:])}, true},
			{protocol.Revocation{Serial: identity.SerialText(cert.Leaf.SerialNumber),
				Issuer: cert.Leaf.Issuer.String()}, true},
		} {
			m, ok := admin.Request(&protocol.Revoke{Entry: c.entry}).(*protocol.Revoked)
			if !ok || m.Seen != c.seen || len(m.Silent) > 0 {
				t.Errorf("%+v: %+v", c.entry, m)
			}
		}

		if list := s.Nodes[ids[2]].Replica.View().Revocations(); len(list) != 6 {
			t.Errorf("%d entries", len(list))
		}
	})
}
