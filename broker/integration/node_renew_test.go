package integration

import (
	"context"
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	clientadmin "github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestThiefCannotRenewAway: a thief renews a stolen certificate twice before the admin revokes it.
func TestThiefCannotRenewAway(t *testing.T) {
	suite.Need(t, suite.Check)
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		bystander := c.enrolled("orders")
		for _, byKey := range []bool{false, true} {
			owner := c.enrolled("orders")
			thief := c.clone(owner)
			wantError(t, client.Renew(t.Context(), thief), nil)
			wantError(t, client.Renew(t.Context(), thief), nil)
			wantError(t, c.publish(thief), nil)
			stolen := c.issued()[serial(t, owner.CertFile)]
			r := clientadmin.Revocation{Serial: stolen.Serial, Issuer: stolen.Issuer}
			if byKey {
				r = clientadmin.Revocation{SPKI: stolen.SPKI}
			}

			wantError(t, c.as(thief, func(conn *client.Client) error {
				_, err := clientadmin.New(conn).Revocations().Add(t.Context(), r, clientadmin.RevokeOptions{})
				return err
			}), client.ErrLockout)

			c.revoke(r)
			wantError(t, c.publish(thief), client.ErrRevoked)
			wantError(t, client.Renew(t.Context(), thief), client.ErrRevoked)
			wantError(t, client.Renew(t.Context(), owner), client.ErrRevoked)
		}

		wantError(t, client.Renew(t.Context(), bystander), nil)
		wantError(t, c.publish(bystander), nil)
	})
}

func TestRenewalGrace(t *testing.T) {
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		early, late := c.enrolled("early"), c.enrolled("late")
		c.stop()
		time.Sleep(30 * day)
		c.start("n1")
		wantText(t, c.publish(early), "expired")
		wantError(t, client.Renew(t.Context(), early), nil)
		wantError(t, c.publish(early), nil)
		c.stop()
		time.Sleep(2 * time.Hour)
		c.start("n1")
		wantText(t, client.Renew(t.Context(), late), "can only be renewed for 30 days")
		c.stop()
		time.Sleep(32 * day)
		wantText(t, <-c.launch("n1"), "can only be renewed for 30 days")
	})
}

// TestOutageLongerThanCertificates: the quorum needs n3, which needs n1 to renew it.
func TestOutageLongerThanCertificates(t *testing.T) {
	suite.Need(t, suite.Check)
	withIssuingCluster(t, three, day, func(t *testing.T, c *issuingCluster) {
		service := c.enrolled("orders")
		c.stop()
		time.Sleep(20 * day)
		n1 := c.launch("n1")
		time.Sleep(11 * time.Second)
		wantError(t, client.Renew(t.Context(), service), client.ErrNoQuorum)
		c.start("n3")
		wantError(t, <-n1, nil)
		wantError(t, client.Renew(t.Context(), service), nil)
		wantError(t, c.publish(service), nil)
		time.Sleep(2 * time.Second)
		for _, id := range []string{"n1", "n3"} {
			if _, ok := c.issued()[serial(t, c.files[id].Cert)]; !ok {
				t.Errorf("the renewal of %s was not recorded", id)
			}
		}
	})
}

// TestNoRenewalOfRevokedNodes: the revocations are in the part of the log that n1 cannot apply without a quorum.
func TestNoRenewalOfRevokedNodes(t *testing.T) {
	suite.Need(t, suite.Check)
	withIssuingCluster(t, three, day, func(t *testing.T, c *issuingCluster) {
		nodes := map[string]client.Options{}
		for _, id := range []string{"good", "identity", "key", "n3"} {
			nodes[id] = c.service("n1")
			token := c.token("admin", clientadmin.TokenSpec{Identity: id, Broker: true, Hosts: []string{id + ".test"},
				Lifetime: day})
			wantError(t, client.Enroll(t.Context(), nodes[id], token), nil)
		}

		oldKey := identity.SPKIHash(leaf(t, nodes["key"].CertFile))
		wantError(t, client.Renew(t.Context(), nodes["key"]), nil)
		wantError(t, c.asAdmin("admin", func(conn *client.Client) error {
			return clientadmin.New(conn).Cluster().Remove(t.Context(), "n3", clientadmin.RemoveOptions{})
		}), nil)
		c.revoke(clientadmin.Revocation{SPKI: fmt.Sprintf("%x", oldKey)})
		c.revoke(clientadmin.Revocation{Identity: "spiffe://test.example/broker/identity"})
		c.stop()
		time.Sleep(2 * day)
		c.launch("n1")
		time.Sleep(11 * time.Second)
		wantError(t, client.Renew(t.Context(), nodes["good"]), nil)
		wantError(t, client.Renew(t.Context(), nodes["identity"]), client.ErrRevoked)
		wantError(t, client.Renew(t.Context(), nodes["key"]), client.ErrRevoked)
		wantText(t, client.Renew(t.Context(), nodes["n3"]), "was removed")
	})
}

// TestClientsShareAnExpiredCertificate: one of them renews it, and the others wait for that.
func TestClientsShareAnExpiredCertificate(t *testing.T) {
	suite.Need(t, suite.Check)
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		service := c.enrolled("orders")
		time.Sleep(2 * time.Hour)
		service.Renew = true
		var all sync.WaitGroup
		for range 8 {
			all.Go(func() {
				if conn, err := client.Dial(t.Context(), service); err != nil {
					t.Error(err)
				} else {
					conn.Close(t.Context())
				}
			})
		}

		all.Wait()
	})
}

func TestClusterOutlivesItsCertificates(t *testing.T) {
	suite.Need(t, suite.Check)
	const lifetime = 30 * time.Second
	withIssuingCluster(t, three, lifetime, func(t *testing.T, c *issuingCluster) {
		service := c.enrolled("orders")
		for i := range 15 {
			time.Sleep(lifetime / 6)
			service.Servers = three[i%3:][:1]
			wantError(t, c.publish(service), nil)
		}
	})
}

// TestClientRenewsItself uses real time, because a client watches its files. It publishes until it has
// reconnected with a renewed certificate.
func TestClientRenewsItself(t *testing.T) {
	suite.Need(t, suite.Full)
	pki := identitytest.New(t)
	n := brokertest.Start(t, brokertest.Options{PKI: pki, Change: func(o *node.Options) {
		o.Source, o.Identity, o.Issuer = nil, identityOf(pki.Save("n1", pki.Broker("n1"))), pki.Authority
	}})
	f := pki.Save("orders", pki.Must(ca.Request{Name: "orders", TTL: 3 * time.Second}))
	options := client.Options{Servers: []string{n.ClientAddr()}, CertFile: f.Cert, KeyFile: f.Key, CAFile: f.CA,
		Renew: true}
	conn, err := client.Dial(t.Context(), options)
	for try := 0; err != nil && try < 10; try++ { // on a slow machine, a certificate may expire before it is used
		conn, err = client.Dial(t.Context(), options)
	}

	wantError(t, err, nil)
	defer conn.Close(context.Background())

	for i, first := int64(0), conn.Welcome().Expires; conn.Welcome().Expires.Equal(first); i++ {
		ack, err := conn.Publish(t.Context(), "orders", client.Record{})
		if err != nil || int64(ack.Offset) != i {
			t.Fatalf("record %d: %+v, %v", i, ack, err)
		}
	}
}

// TestRevocationCoversUnlistedRenewals: the admin's first certificate has expired and is forgotten when the renewal
// chain is revoked, and another one was never recorded, as after a renewal without a quorum.
func TestRevocationCoversUnlistedRenewals(t *testing.T) {
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		admin := c.enrolled("mallory")
		var backdoor clientadmin.Token
		wantError(t, c.as(admin, func(conn *client.Client) (err error) {
			backdoor, err = clientadmin.New(conn).Certificates().CreateToken(t.Context(),
				clientadmin.TokenSpec{Identity: "x", TTL: day})
			return err
		}), nil)

		c.stop()
		time.Sleep(2 * time.Hour)
		c.start("n1")
		wantError(t, client.Renew(t.Context(), admin), nil)
		wantError(t, client.Renew(t.Context(), admin), nil)
		next, err := c.pki.Renewal(leaf(t, admin.CertFile))
		wantError(t, err, nil)
		f := c.pki.Save("unrecorded", c.pki.Must(next))
		unrecorded := client.Options{Servers: one, CertFile: f.Cert, KeyFile: f.Key, CAFile: f.CA}
		wantError(t, c.publish(unrecorded), nil)
		c.revoke(clientadmin.Revocation{Serial: serial(t, admin.CertFile), Issuer: c.pki.Issuer().Subject.String()})
		wantError(t, c.publish(unrecorded), client.ErrRevoked)
		wantError(t, client.Enroll(t.Context(), c.service("n1"), backdoor.Text), client.ErrDenied)
	})
}

// TestFailedRenewalsDoNotLockOut: the broker issues each time, but the client cannot write the certificate.
func TestFailedRenewalsDoNotLockOut(t *testing.T) {
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		service := c.enrolled("orders")
		wantError(t, os.MkdirAll(service.CertFile+".tmp/obstacle", 0o700), nil)
		for range certstate.RenewalChainMax + 1 {
			wantError(t, client.Renew(t.Context(), service), os.ErrExist)
		}
		wantError(t, os.RemoveAll(service.CertFile+".tmp"), nil)
		wantError(t, client.Renew(t.Context(), service), nil)
		wantError(t, c.publish(service), nil)
	})
}

func TestOnlyEarlyRenewalsAreLimited(t *testing.T) {
	suite.Need(t, suite.Check)
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		c.changesPerDay = 2
		c.stop()
		c.start("n1")

		service := c.enrolled("orders")
		for range c.changesPerDay {
			wantError(t, client.Renew(t.Context(), service), nil)
		}
		wantText(t, client.Renew(t.Context(), service), "limits.changes_per_day")

		time.Sleep(45 * time.Minute)
		wantError(t, client.Renew(t.Context(), service), nil)
		wantText(t, client.Renew(t.Context(), service), "limits.changes_per_day")
	})
}
