package integration

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// trust appends the roots of a CA to the file that all nodes share.
func (c *issuingCluster) trust(a *ca.Authority) {
	old, err := os.ReadFile(c.files["n1"].CA)
	wantError(c.t, err, nil)
	wantError(c.t, os.WriteFile(c.files["n1"].CA, slices.Concat(old, a.RootsPEM()), 0o644), nil)
	for _, n := range c.started {
		wantError(c.t, n.Reload(), nil)
	}
}

// issueFrom reloads an issuing node, and waits until it has followed.
func (c *issuingCluster) issueFrom(id string, a *ca.Authority, hosts ...string) {
	wantError(c.t, c.started[id].SetIssuer(a, hosts), nil)
	time.Sleep(time.Second)
}

// offline returns a client with a certificate that no node has seen.
func (c *issuingCluster) offline(a *ca.Authority, r ca.Request) client.Options {
	o := c.service("n1")
	issued, err := a.Issue(r)
	wantError(c.t, err, nil)
	for name, text := range map[string][]byte{o.CertFile: issued.CertPEM, o.KeyFile: issued.KeyPEM,
		o.CAFile: c.pki.RootsPEM()} {
		wantError(c.t, os.WriteFile(name, text, 0o600), nil)
	}
	return o
}

func rootsOf(t *testing.T, o client.Options) int {
	roots, err := identity.ReadCertificates(o.CAFile)
	wantError(t, err, nil)
	return len(roots)
}

func keyOf(a *ca.Authority) admin.Revocation {
	return admin.Revocation{SPKI: fmt.Sprintf("%x", identity.SPKIHash(a.Issuer()))}
}

func TestOnlyOwnCertificatesCross(t *testing.T) {
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		company, dir := identitytest.New(t).Authority, filepath.Join(t.TempDir(), "pki")
		former, err := ca.Init(dir, identitytest.TrustDomain)
		wantError(t, err, nil)
		next, err := ca.Rotate(dir, ca.Rotation{})
		wantError(t, err, nil)
		recorded := c.enrolled("orders")
		c.trust(company)
		c.trust(next)
		c.issueFrom("n1", next)
		if !slices.Equal(leaf(t, c.files["n1"].Cert).RawIssuer, c.pki.Issuer().RawSubject) {
			t.Fatal("the node has hurried to a root that no client has")
		}

		foreign := c.offline(company, ca.Request{Name: "orders"})
		wantError(t, c.publish(foreign), nil)
		wantText(t, client.Renew(t.Context(), foreign), "did not issue it")
		twin, err := c.pki.Renewal(leaf(t, recorded.CertFile)) // of a recorded renewal chain, with another key
		wantError(t, err, nil)
		wantText(t, client.Renew(t.Context(), c.offline(c.pki.Authority, twin)), "did not issue it")

		for _, o := range []client.Options{recorded, c.offline(former, ca.Request{Name: "orders"})} {
			for _, want := range []bool{true, false} {
				if renewed, err := client.CheckCA(t.Context(), o); err != nil || renewed != want {
					t.Fatalf("renewed: %v, want %v; error %v", renewed, want, err)
				}
			}
			wantError(t, leaf(t, o.CertFile).CheckSignatureFrom(next.Issuer()), nil)
			wantError(t, c.publish(o), nil)
			if n := rootsOf(t, o); n != 2 {
				t.Errorf("the client has %d roots, want the node's and the new one, but not the company's", n)
			}
		}

		c.revoke(keyOf(former))
		wantError(t, client.Renew(t.Context(), c.offline(former, ca.Request{Name: "orders"})), client.ErrRevoked)
		c.issueFrom("n1", c.pki.Authority)
		wantText(t, client.Renew(t.Context(), recorded), "older CA")
	})
}

func TestCertificatesOfARevokedCAAreListedAsRevoked(t *testing.T) {
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		enrolAt := func(a *ca.Authority) string {
			c.trust(a)
			c.issueFrom("n1", a)
			return serial(t, c.enrolled("orders").CertFile)
		}
		retire := func(key, name *ca.Authority) {
			entry := keyOf(key)
			entry.Reason = ca.RetiredPrefix + name.Issuer().Subject.String()
			c.revoke(entry)
		}

		forgotten := identitytest.New(t).Authority
		former := identitytest.New(t).Authority
		current := c.pki.Adopt(former.Issuer())
		want := map[string]bool{}
		for _, a := range []*ca.Authority{forgotten, former, current} {
			want[enrolAt(a)] = a != current
		}

		retire(forgotten, forgotten)
		c.revoke(keyOf(former))
		retire(identitytest.New(t).Authority, current) // A false reason must not hide valid certificates.

		for number, revoked := range want {
			if got, listed := c.issued()[number]; !listed || got.Revoked != revoked {
				t.Errorf("got %+v, want revoked: %v", got, revoked)
			}
		}
	})
}

// TestRevocationCrossesWithTheRenewalChain: the thief has moved to the new CA, and the owner has not.
func TestRevocationCrossesWithTheRenewalChain(t *testing.T) {
	suite.Need(t, suite.Check)
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		owners, next := []client.Options{c.enrolled("orders"), c.enrolled("orders")}, identitytest.New(t).Authority
		c.trust(next)
		c.issueFrom("n1", next)
		for i, owner := range owners {
			both := []client.Options{owner, c.clone(owner)}
			wantError(t, client.Renew(t.Context(), both[1]), nil)
			named := leaf(t, both[i].CertFile)
			c.revoke(admin.Revocation{Serial: identity.SerialText(named.SerialNumber), Issuer: named.Issuer.String()})
			for _, o := range both {
				wantError(t, c.publish(o), client.ErrRevoked)
				if !c.issued()[serial(t, o.CertFile)].Revoked {
					t.Errorf("%s is not listed as revoked", o.CertFile)
				}
			}
		}
	})
}

// TestRevokedCADoesNotCrossWithoutQuorum: a node that has not applied its log yet must know the revocation, too.
func TestRevokedCADoesNotCrossWithoutQuorum(t *testing.T) {
	suite.Need(t, suite.Check)
	withIssuingCluster(t, three, day, func(t *testing.T, c *issuingCluster) {
		time.Sleep(time.Second) // a node checks its CA when it starts, and would drop the revoked root
		stolen := identitytest.New(t).Authority
		c.trust(stolen)
		forged := c.offline(stolen, ca.Request{Name: "n2", Role: identity.RoleBroker, DNS: []string{"n2"}})
		c.revoke(keyOf(stolen))
		c.stop()
		next := identitytest.New(t).Authority
		c.trust(next)
		c.pki.Authority = next.Adopt(stolen.Issuer())
		c.launch("n1")
		time.Sleep(11 * time.Second)
		wantError(t, client.Renew(t.Context(), forged), client.ErrRevoked)
	})
}

func TestOnlyAllowedHostsAreCertified(t *testing.T) {
	suite.Need(t, suite.Check)
	withIssuingCluster(t, three, day, func(t *testing.T, c *issuingCluster) {
		spec := func(hosts ...string) admin.TokenSpec {
			return admin.TokenSpec{Identity: "login.bank.example", Broker: true, Hosts: hosts}
		}
		allow := func(hosts ...string) {
			c.issueFrom("n1", c.pki.Authority, hosts...)
			c.issueFrom("n2", c.pki.Authority, hosts...)
		}

		wantRefused := func(hosts ...string) {
			t.Helper()
			f := c.pki.ClientFiles("admin")
			atN3 := client.Options{Servers: three[2:], CertFile: f.Cert, KeyFile: f.Key, CAFile: f.CA} // it does not issue
			wantText(t, c.as(atN3, func(conn *client.Client) error {
				_, err := admin.New(conn).Certificates().CreateToken(t.Context(), spec(hosts...))
				return err
			}), "issuer.hosts")
		}

		allow()
		wantRefused("login.bank.example")
		allow("n3", "*.example.org", "10.0.0.0/8")
		for _, host := range []string{"login.bank.example", "badexample.org", "example.org", "11.0.0.1", "::1"} {
			wantRefused("n4.example.org", host)
		}

		named, nameless := c.service("n1"), c.service("n1")
		wantError(t, client.Enroll(t.Context(), named, c.token("admin", spec("N4.example.org", "10.1.2.3"))), nil)
		wantError(t, client.Enroll(t.Context(), nameless, c.token("admin", spec("10.1.2.3"))), nil)
		if name := leaf(t, nameless.CertFile).Subject.CommonName; name != "" {
			t.Errorf("other TLS libraries take the common name %q for a host name", name)
		}

		token := c.token("admin", spec("n5.example.org"))
		allow("n3", "10.0.0.0/8")
		wantText(t, client.Enroll(t.Context(), c.service("n1"), token), "does not certify n5.example.org")
		wantText(t, client.Renew(t.Context(), named), "does not certify N4.example.org")
		wantError(t, client.Renew(t.Context(), nameless), nil)
	})
}

// TestRootsThatCannotBeStored: the holder must not leave the old CA unnoticed, but must not expire either.
func TestRootsThatCannotBeStored(t *testing.T) {
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		o, next := c.enrolled("orders"), identitytest.New(t).Authority
		o.CAFile, o.CAPEM = "", c.pki.RootsPEM()
		wantError(t, client.Renew(t.Context(), o), nil)
		c.trust(next)
		c.issueFrom("n1", next)
		before := serial(t, o.CertFile)
		_, err := client.CheckCA(t.Context(), o)
		wantText(t, err, "CAPEM")
		if serial(t, o.CertFile) != before {
			t.Error("the check has renewed")
		}

		wantText(t, client.Renew(t.Context(), o), "CAPEM")
		if serial(t, o.CertFile) == before {
			t.Error("the certificate was not renewed")
		}
	})
}
