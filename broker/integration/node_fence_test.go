package integration

import (
	"bytes"
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	clientadmin "github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const fencePolicy = `
bindings:
  - {identity: spiffe://test.example/client/admin, allow: [{verbs: [admin, observe, backup]},
      {verbs: [publish, subscribe, manage], topics: [">"]}]}
  - {identity: spiffe://test.example/client/app, allow: [{verbs: [publish], topics: [">"]}]}
`

// twoSites is a cluster, and a single node that was restored from its backup. That has no peer port, so only clients
// can carry a fence.
type twoSites struct {
	t        *testing.T
	old, new *brokertest.Cluster
}

func inTwoSites(t *testing.T, test func(*testing.T, *twoSites)) {
	synctest.Test(t, func(t *testing.T) {
		s := &twoSites{t: t, old: brokertest.StartCluster(t, brokertest.Options{Nodes: 3, Memory: true, Policy: fencePolicy})}
		admin, dir := s.old.Native("admin"), t.TempDir()
		var backup bytes.Buffer
		_, err := admin.Topics().Create(t.Context(), "orders", client.TopicSpec{})
		if err == nil {
			_, err = clientadmin.New(admin).SaveSnapshot(t.Context(), &backup, clientadmin.SnapshotOptions{})
		}
		if err == nil {
			_, err = recovery.Restore(t.Context(),
				recovery.RestoreOptions{File: bytes.NewReader(backup.Bytes()), Dir: dir, NodeID: "n1"})
		}

		if err != nil {
			t.Fatal(err)
		}

		s.new = brokertest.StartCluster(t, brokertest.Options{Memory: true, Dir: dir, PKI: s.old.PKI})
		test(t, s)
	})
}

// dial connects to the first of the sites "old" and "new" that serves the client.
func (s *twoSites) dial(name string, acceptFenced bool, sites ...string) (*client.Client, error) {
	cert := s.old.PKI.Client(name)
	o := client.Options{CertPEM: cert.CertPEM, KeyPEM: cert.KeyPEM, CAPEM: s.old.PKI.RootsPEM(), ServerName: "localhost",
		AcceptFenced: acceptFenced, StayOnServer: true, RequestTimeout: 30 * time.Second,
		Dialer: func(ctx context.Context, network, address string) (net.Conn, error) {
			site := map[string]*brokertest.Cluster{"old:7420": s.old, "new:7420": s.new}[address]
			if site == nil {
				return nil, errors.New("no route")
			}
			return site.DialContext(ctx, network, brokertest.Address("n1"))
		}}

	for _, site := range sites {
		o.Servers = append(o.Servers, site+":7420")
	}

	c, err := client.Dial(s.t.Context(), o)
	if err == nil {
		s.t.Cleanup(func() { _ = c.Close(context.Background()) })
	}
	return c, err
}

// appAtNewSite returns a client that knows both sites, and is connected to the new one.
func (s *twoSites) appAtNewSite() *client.Client {
	s.old.Stop("n1")
	app, err := s.dial("app", false, "old", "new")
	if err != nil {
		s.t.Fatal(err)
	}
	s.old.Start("n1")
	return app
}

func (s *twoSites) publish(c *client.Client) error {
	_, err := c.Publish(s.t.Context(), "orders", client.Record{Body: []byte("x")})
	return err
}

func TestClientFencesTheOldSite(t *testing.T) {
	suite.Need(t, suite.Check)
	inTwoSites(t, func(t *testing.T, s *twoSites) {
		app, stays := s.appAtNewSite(), s.old.Native("app")
		if _, err := clientadmin.New(s.new.Native("admin")).Cluster().Fence(t.Context()); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		restored := s.new.Nodes["n1"]
		replayed := &restored.Replica.View().Fencing().Offers[0].Fence
		if m := restored.Dial(t, "app").Request(replayed); brokertest.Code(m) != protocol.CodeInvalid {
			t.Errorf("a client replaces the fence at the new site: %+v", m)
		}
		s.new.Stop("n1")
		if err := s.publish(app); err == nil {
			t.Error("the old site acknowledges a record of a client of the new site")
		}
		if err := s.publish(stays); err == nil {
			t.Error("the old site acknowledges a record of its own client")
		}
		if _, err := s.dial("app", true, "old"); !errors.Is(err, client.ErrNoQuorum) ||
			!strings.Contains(err.Error(), "is fenced") {
			t.Errorf("a client without the right admin: %v", err)
		}
		admin, err := s.dial("admin", true, "old", "new")
		if err != nil {
			t.Fatal(err)
		}
		if info, err := admin.Topics().Get(t.Context(), "orders"); err != nil || s.publish(admin) == nil {
			t.Errorf("an admin must read, and not write: %+v, %v", info, err)
		}

		s.new.Start("n1")
		if c, err := s.dial("admin", true, "old", "new"); err != nil || c.Welcome().ReplacedBy != "" {
			t.Errorf("an admin prefers the fenced site: %v", err)
		}
		epoch := s.new.Nodes["n1"].Replica.View().Epoch()
		s.new.Stop("n1")
		if err := errors.Join(clientadmin.New(admin).Cluster().Unfence(t.Context()), s.publish(app)); err != nil {
			t.Errorf("a client with a fence that was undone: %v", err)
		}
		if got := s.old.Leader().Replica.View().Epoch(); got <= epoch {
			t.Errorf("the old site goes on in epoch %d, and the new one had %d", got, epoch)
		}
	})
}

func TestOnlyAnAdminFences(t *testing.T) {
	suite.Need(t, suite.Check)
	inTwoSites(t, func(t *testing.T, s *twoSites) {
		app := s.appAtNewSite()
		old, restored := s.old.Leader(), s.new.Nodes["n1"].Replica.View()
		signerOf := func(name string) *identity.Signer {
			cert := s.old.PKI.Client(name)
			source, err := identity.OpenClient(identity.ClientOptions{CertPEM: cert.CertPEM, KeyPEM: cert.KeyPEM,
				CAPEM: s.old.PKI.RootsPEM()})
			if err != nil {
				t.Fatal(err)
			}
			return source.Signer()
		}

		for name, c := range map[string]struct {
			signer *identity.Signer
			change func(*protocol.Fence)
		}{
			"a client":             {signerOf("app"), func(*protocol.Fence) {}},
			"a node":               {old.Identity.Signer(), func(*protocol.Fence) {}},
			"another statement":    {signerOf("admin"), func(f *protocol.Fence) { f.Epoch++ }},
			"a copied certificate": {signerOf("app"), func(f *protocol.Fence) { f.Signer = signerOf("admin").Bytes() }},
		} {
			f := &protocol.Fence{Old: old.Replica.View().ClusterID(), New: restored.ClusterID(), Signer: c.signer.Bytes()}
			f.Signature, _ = c.signer.Sign(f.Statement())
			c.change(f)
			if m := old.Dial(t, "app").Request(f); brokertest.Code(m) != protocol.CodeInvalid {
				t.Errorf("%s: %+v", name, m)
			}
		}

		s.new.Stop("n1") // it was a rehearsal
		if err := s.publish(app); err != nil {
			t.Errorf("a rehearsal has stopped the old site: %v", err)
		}
	})
}
