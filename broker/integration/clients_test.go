package integration

import (
	"crypto/tls"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	clientadmin "github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestClients: any node lists the connections of all nodes, over several pages, and names nodes that do not answer.
// The metric has only the identities that expire soonest.
func TestClients(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		time.Sleep(3 * time.Second) // until each node has a link to the others
		ids := leaderFirst(s)
		asked, busy := s.Nodes[ids[0]], s.Nodes[ids[1]]
		const identities, each = 12, protocol.ClientsMax/12 + 1
		expires := map[string]time.Time{}

		for i := range identities {
			cert := s.PKI.Must(ca.Request{Name: fmt.Sprint("c", i), TTL: time.Duration(20-i) * time.Hour})
			expires[cert.ID] = cert.Leaf.NotAfter
			conf := s.PKI.ClientConfig(cert, identity.ALPNClient)
			conf.ClientSessionCache, conf.CurvePreferences = tls.NewLRUClientSessionCache(1), []tls.CurveID{tls.CurveP256}
			for range each {
				busy.ConnectWith(t, conf).Hello()
			}
		}

		s.Kill(ids[2])
		busy.Connect(t, s.PKI.Client("without-hello"))
		admin := s.PKI.Client("admin")
		c, err := client.Dial(t.Context(), client.Options{Servers: []string{asked.Addr}, Dialer: s.DialContext,
			ServerName: "localhost", CertPEM: admin.CertPEM, KeyPEM: admin.KeyPEM, CAPEM: s.PKI.RootsPEM()})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close(t.Context())

		list, silent, err := clientadmin.New(c).Cluster().Clients(t.Context())
		if err != nil || len(list) != 1+identities*each || !slices.Equal(silent, ids[2:]) {
			t.Fatalf("%d connections, silent %v: %v", len(list), silent, err)
		}
		if own := list[0]; own.Node != ids[0] || !strings.HasPrefix(own.Name, "waxwing-go") || !own.PostQuantum {
			t.Errorf("own connection: %+v", own)
		}

		for i, got := range list[1:] {
			if got.Node != ids[1] || got.Name != "raw" || got.Group != "CurveP256" || got.Resumed != (i%each != 0) ||
				!got.Expires.Equal(expires[got.Principal]) {
				t.Fatalf("connection %d: %+v", i, got)
			}
		}

		delete(expires, "spiffe://test.example/client/c0")
		delete(expires, "spiffe://test.example/client/c1")
		if got := expirySeries(t, busy); !maps.EqualFunc(got, expires, time.Time.Equal) {
			t.Errorf("the metric has %v, want %v", got, expires)
		}
	})
}

func expirySeries(t *testing.T, n *brokertest.Node) map[string]time.Time {
	families, err := n.Registry.Gather()
	if err != nil {
		t.Fatal(err)
	}

	series := map[string]time.Time{}
	for _, f := range families {
		if f.GetName() == "waxwing_client_certificate_expiry_seconds" {
			for _, m := range f.GetMetric() {
				series[m.GetLabel()[0].GetValue()] = time.Unix(int64(m.GetGauge().GetValue()), 0)
			}
		}
	}
	return series
}
