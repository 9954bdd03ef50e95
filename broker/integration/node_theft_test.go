package integration

import (
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/issuer"
	"github.com/waxwing-mq/waxwing/client"
	clientadmin "github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const clients = "spiffe://test.example/client/"

// setPolicy replaces the first policy by one with an admin who issues everything, and with more bindings.
func (c *issuingCluster) setPolicy(bindings string) {
	c.t.Helper()
	wantError(c.t, c.asAdmin("admin", func(conn *client.Client) error {
		_, err := clientadmin.New(conn).Policy().Apply(c.t.Context(),
			clientadmin.PolicyChange{Expect: 1, Document: []byte(`bindings:
- {identity: "` + clients + `admin", allow: [{verbs: [admin]}, {verbs: [issue], identities: ["` + clients + `*"]}]}
` + bindings)})
		return err
	}), nil)
}

// tokenOf creates a token with the files of a client.
func (c *issuingCluster) tokenOf(creator client.Options, spec clientadmin.TokenSpec) (token clientadmin.Token,
	err error) {
	err = c.as(creator, func(conn *client.Client) (err error) {
		token, err = clientadmin.New(conn).Certificates().CreateToken(c.t.Context(), spec)
		return err
	})
	return token, err
}

// childOf enrols an identity with a token of another one.
func (c *issuingCluster) childOf(creator client.Options, spec clientadmin.TokenSpec) client.Options {
	c.t.Helper()
	token, err := c.tokenOf(creator, spec)
	wantError(c.t, err, nil)
	o := c.service("n1")
	wantError(c.t, client.Enroll(c.t.Context(), o, token.Text), nil)
	return o
}

func (c *issuingCluster) revokeWith(r clientadmin.Revocation, o clientadmin.RevokeOptions) (done clientadmin.Revoked,
	err error) {
	err = c.asAdmin("admin", func(conn *client.Client) (err error) {
		done, err = clientadmin.New(conn).Revocations().Add(c.t.Context(), r, o)
		return err
	})
	return done, err
}

// TestDescendantsAreRevokedTogether: a thief renews a stolen certificate, and hides behind one that expires at once.
func TestDescendantsAreRevokedTogether(t *testing.T) {
	suite.Need(t, suite.Check)
	withIssuingCluster(t, one, 300*day, func(t *testing.T, c *issuingCluster) {
		long := func(name string) clientadmin.TokenSpec {
			return clientadmin.TokenSpec{Identity: name, Lifetime: 200 * day}
		}
		for _, by := range []string{"serial", "key", "identity"} {
			owner := c.service("n1")
			wantError(t, client.Enroll(t.Context(), owner, c.token("admin", long("ops-"+by))), nil)
			stolen := c.issued()[serial(t, owner.CertFile)]
			honest := c.childOf(owner, long("honest"))
			time.Sleep(time.Minute)

			theft, thief := time.Now(), c.clone(owner)
			time.Sleep(time.Minute)
			wantError(t, client.Renew(t.Context(), thief), nil)
			link := c.childOf(thief, clientadmin.TokenSpec{Identity: "link", Lifetime: time.Minute})
			hidden := c.childOf(link, long("hidden"))
			c.stop()
			time.Sleep(40 * day) // expired certificates are forgotten at the next rotation
			c.start("n1")
			wantError(t, c.publish(hidden), nil)
			wantError(t, c.asAdmin("admin", func(conn *client.Client) error {
				_, err := clientadmin.New(conn).Storage().Erase(t.Context())
				return err
			}), nil)
			time.Sleep(time.Minute)
			spare, err := c.tokenOf(hidden, long("spare"))
			wantError(t, err, nil)
			if got := c.issued()[serial(t, hidden.CertFile)]; got.By != clients+"link" ||
				got.BySerial != serial(t, link.CertFile) || got.At.Before(theft) {
				t.Fatalf("the origin of a certificate: %+v", got)
			}

			entry := map[string]clientadmin.Revocation{"serial": {Serial: stolen.Serial, Issuer: stolen.Issuer},
				"key": {SPKI: stolen.SPKI}, "identity": {Identity: stolen.Identity}}[by]
			for _, dry := range []bool{true, false} {
				wantError(t, c.publish(hidden), nil)
				done, err := c.revokeWith(entry, clientadmin.RevokeOptions{Descendants: true, Since: theft, DryRun: dry})
				if l := done.Certificates; err != nil || len(l) != 2 || l[1].Identity != clients+"hidden" ||
					l[1].Revoked == dry || len(done.Tokens) != 1 || done.Tokens[0].ID != spare.ID {
					t.Fatalf("by %s, dry run %v: %+v, %v", by, dry, done, err)
				}
			}
			wantError(t, c.publish(thief), client.ErrRevoked)
			wantError(t, c.publish(hidden), client.ErrRevoked)
			wantError(t, c.publish(honest), nil)

			wantError(t, c.asAdmin("admin", func(conn *client.Client) error { // its token stays removed
				return clientadmin.New(conn).Revocations().Remove(t.Context(),
					clientadmin.Revocation{Serial: serial(t, hidden.CertFile), Issuer: stolen.Issuer})
			}), nil)
			wantError(t, c.publish(hidden), nil)
			wantError(t, client.Enroll(t.Context(), c.service("n1"), spare.Text), client.ErrDenied)
		}
	})
}

// TestIssuersSeeOnlyTheirIdentities: the right issue creates, lists and removes tokens of the identities that it names.
func TestIssuersSeeOnlyTheirIdentities(t *testing.T) {
	suite.Need(t, suite.Check)
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		team, boss := c.enrolled("team"), c.enrolled("boss")
		c.setPolicy(`- {identity: "` + clients + `team", allow: [{verbs: [issue], identities: ["` + clients + `orders"]}]}
- {identity: "` + clients + `boss", allow: [{verbs: [admin]}]}`)
		_, err := c.tokenOf(boss, orders)
		wantError(t, err, client.ErrDenied)
		_, err = c.tokenOf(team, clientadmin.TokenSpec{Identity: "admin"})
		wantError(t, err, client.ErrDenied)
		foreign := c.token("admin", clientadmin.TokenSpec{Identity: "billing"})
		used, _ := c.tokenOf(team, orders)
		unused, _ := c.tokenOf(team, orders)
		wantError(t, client.Enroll(t.Context(), c.service("n1"), used.Text), nil)

		wantError(t, c.as(team, func(conn *client.Client) error {
			api, ctx := clientadmin.New(conn).Certificates(), t.Context()
			if list, err := client.Collect(api.ListTokens(ctx)); len(list) != 1 || list[0].ID != unused.ID ||
				list[0].By != clients+"team" {
				t.Errorf("tokens: %+v, %v", list, err)
			}
			if list, err := client.Collect(api.List(ctx)); len(list) != 1 || list[0].Identity != clients+"orders" {
				t.Errorf("certificates: %+v, %v", list, err)
			}
			wantError(t, api.RemoveToken(ctx, foreign), client.ErrNotFound)
			wantError(t, api.RemoveToken(ctx, used.ID), client.ErrConflict)
			wantError(t, api.RemoveToken(ctx, unused.ID), nil)
			return api.RemoveToken(ctx, unused.Text)
		}), nil)
		wantError(t, client.Enroll(t.Context(), c.service("n1"), unused.Text), client.ErrDenied)
		wantError(t, c.as(boss, func(conn *client.Client) error {
			return clientadmin.New(conn).Certificates().RemoveToken(t.Context(), foreign)
		}), nil)
		wantError(t, client.Enroll(t.Context(), c.service("n1"), foreign), client.ErrDenied)
	})
}

// TestRenewalEndsOnTheLastDay: also after the certificate has expired, and for those that the owner of the CA issues.
func TestRenewalEndsOnTheLastDay(t *testing.T) {
	suite.Need(t, suite.Check)
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		admin, last := c.enrolled("admin"), time.Now().Add(90*time.Minute).Truncate(time.Second)
		limited := clientadmin.TokenSpec{Identity: "guest", Lifetime: time.Hour, LastDay: last}
		guest, late := c.childOf(admin, limited), c.childOf(admin, limited)
		once := c.childOf(admin, clientadmin.TokenSpec{Identity: "guest", Lifetime: time.Minute, NoRenew: true})
		f := c.pki.Save("guest", c.pki.Must(ca.Request{Name: "guest", TTL: time.Minute, NoRenew: true}))
		offline := c.service("n1")
		offline.CertFile = f.Cert
		offline.KeyFile = f.Key
		offline.CAFile = f.CA
		_, err := c.tokenOf(guest, clientadmin.TokenSpec{Identity: "guest"})
		wantText(t, err, "set the token's final expiry")

		for _, wait := range []time.Duration{0, 20 * time.Minute, 20 * time.Minute} {
			time.Sleep(wait)
			wantError(t, client.Renew(t.Context(), guest), nil)
			wantError(t, client.Renew(t.Context(), once), client.ErrDenied)
			wantError(t, client.Renew(t.Context(), offline), client.ErrDenied)
		}
		if end := leaf(t, guest.CertFile).NotAfter; !end.Equal(last) {
			t.Errorf("the last renewal ends at %v, want %v", end, last)
		}
		wantText(t, client.Renew(t.Context(), guest), "cannot be renewed beyond")
		time.Sleep(time.Hour)
		wantText(t, client.Renew(t.Context(), late), "cannot be renewed beyond")
	})
}

// TestPolicyDecidesAboutRenewal: an identity needs a right, and enrolment and renewal the required key exchange.
func TestPolicyDecidesAboutRenewal(t *testing.T) {
	suite.Need(t, suite.Check)
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		c.setPolicy(`- {identity: "` + clients + `locked", allow: [{verbs: [publish], topics: ["a.>"]}],
   deny: [{verbs: [publish], topics: [">"]}]}
- {identity: "` + clients + `deep", allow: [{verbs: [publish], topics: ["a.>"]}],
   deny: [{verbs: [publish], topics: ["a.*"]}], require: {kex: hybrid}}`)
		wantText(t, client.Renew(t.Context(), c.enrolled("guest")), "no permission")
		wantText(t, client.Renew(t.Context(), c.enrolled("locked")), "no permission")
		deep := c.enrolled("deep")
		wantError(t, client.Renew(t.Context(), deep), nil)

		token, _ := identity.ParseToken(c.token("admin", clientadmin.TokenSpec{Identity: "deep"}))
		pair, err := tls.LoadX509KeyPair(deep.CertFile, deep.KeyFile)
		wantError(t, err, nil)
		for _, config := range []*tls.Config{token.Config("n1"), {RootCAs: c.pki.Roots(), ServerName: "n1",
			NextProtos: []string{identity.ALPNRenew}, Certificates: []tls.Certificate{pair}}} {
			config.CurvePreferences = []tls.CurveID{tls.CurveP256}
			got := c.exchange(config, protocol.AppendFrame(nil,
				&protocol.CertRequest{Secret: token.Secret, CSR: greedyCSR(t, elliptic.P256())}, 0))
			if refused, _ := got[0].(*protocol.Refused); refused == nil || refused.Code != protocol.CodeDenied {
				t.Errorf("%s without a hybrid key exchange: %v", config.NextProtos, got[0].Kind())
			}
		}
	})
}

// TestLockoutNeedsForce: the guard sees what enforcement sees, and stopped nodes can take a forced revocation back.
func TestLockoutNeedsForce(t *testing.T) {
	suite.Need(t, suite.Check)
	withIssuingCluster(t, three, day, func(t *testing.T, c *issuingCluster) {
		issuer, node := c.pki.Authority.Issuer(), func(id string) clientadmin.Revocation {
			return clientadmin.Revocation{SPKI: fmt.Sprintf("%x", identity.SPKIHash(leaf(t, c.files[id].Cert)))}
		}
		byKey := clientadmin.Revocation{SPKI: fmt.Sprintf("%x", identity.SPKIHash(issuer))}
		earlier, thief := c.enrolled("earlier"), c.enrolled("thief")
		c.revoke(clientadmin.Revocation{Identity: clients + "earlier"})
		time.Sleep(time.Minute)
		since := time.Now().Add(-30 * time.Second)
		child := c.childOf(thief, orders)
		for _, r := range []clientadmin.Revocation{byKey,
			{Serial: identity.SerialText(issuer.SerialNumber), Issuer: issuer.Issuer.String()},
			{SPKI: fmt.Sprintf("%x", identity.SPKIHash(leaf(t, c.files["n1"].CA)))}} {
			_, err := c.revokeWith(r, clientadmin.RevokeOptions{})
			wantError(t, err, client.ErrLockout)
			wantText(t, err, "("+clients+"admin) and the nodes n1, n2, n3")
		}
		done, err := c.revokeWith(node("n3"), clientadmin.RevokeOptions{DryRun: true})
		if !slices.Equal(done.CutsNodes, []string{"n3"}) {
			t.Fatalf("revoking one node: %+v, %v", done, err)
		}
		c.revoke(node("n3"))
		time.Sleep(time.Minute)
		_, err = c.revokeWith(node("n2"), clientadmin.RevokeOptions{})
		wantText(t, err, "the nodes n2, and leave no majority")

		c.revokeWith(byKey, clientadmin.RevokeOptions{Force: true})
		time.Sleep(time.Minute)
		if _, err = c.revokeWith(byKey, clientadmin.RevokeOptions{DryRun: true}); err == nil {
			t.Fatal("the forced revocation has no effect")
		}
		c.stop()
		for _, id := range three {
			wantError(t, recovery.ResetRevocations(c.nodes.NodeOptions(id).DataDir, id, &datadir.RevocationReset{
				SinceMs: since.UnixMilli(), UntilMs: time.Now().UnixMilli(),
				Revoke: clientadmin.Revocation{Identity: clients + "thief"}}), nil)
		}
		time.Sleep(time.Minute)
		c.start("n1", "n2")
		later := c.enrolled("later")
		c.revoke(clientadmin.Revocation{Identity: clients + "later"})
		c.start("n3") // it takes nothing back that is newer than its reset
		for _, o := range []client.Options{earlier, thief, child, later} {
			o.Servers = []string{"n3"}
			wantError(t, c.publish(o), client.ErrRevoked)
		}
		c.stop()
		c.start(three...)
		wantError(t, c.publish(c.enrolled("orders")), nil)
	})
}

// TestTokenEndsWithTheCAOfItsCreator: a thief with the root's key has an issuing CA that nobody else knows.
func TestTokenEndsWithTheCAOfItsCreator(t *testing.T) {
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		dir := filepath.Join(t.TempDir(), "pki")
		stolen, err := ca.Init(dir, identitytest.TrustDomain)
		wantError(t, err, nil)
		c.trust(stolen)
		thiefs, err := ca.Rotate(dir, ca.Rotation{})
		wantError(t, err, nil)
		token, err := c.tokenOf(c.offline(thiefs, ca.Request{Name: "admin"}), orders)
		wantError(t, err, nil)
		c.revoke(clientadmin.Revocation{SPKI: fmt.Sprintf("%x", identity.SPKIHash(stolen.Root()))})
		wantError(t, client.Enroll(t.Context(), c.service("n1"), token.Text), client.ErrDenied)
	})
}

// TestThiefCannotHideADescendant behind a revocation of its own, which the operator would take back.
func TestThiefCannotHideADescendant(t *testing.T) {
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		thief := c.enrolled("thief")
		backdoor := c.issued()[serial(t, thief.CertFile)]
		backdoor.Serial = serial(t, c.childOf(thief, orders).CertFile)
		wantError(t, c.as(thief, func(conn *client.Client) error {
			_, err := clientadmin.New(conn).Revocations().Add(t.Context(),
				clientadmin.Revocation{Serial: backdoor.Serial, Issuer: backdoor.Issuer,
					Reason: "routine"}, clientadmin.RevokeOptions{})
			return err
		}), nil)

		_, err := c.revokeWith(clientadmin.Revocation{Identity: clients + "thief"},
			clientadmin.RevokeOptions{Descendants: true})
		wantError(t, err, nil)
		wantError(t, c.asAdmin("admin", func(conn *client.Client) error {
			list, err := client.Collect(clientadmin.New(conn).Revocations().List(t.Context()))
			if slices.ContainsFunc(list, func(r clientadmin.Revocation) bool { return r.By != clients+"admin" }) {
				t.Errorf("an entry still looks like the thief's: %+v", list)
			}
			return err
		}), nil)
	})
}

// A thief of the issuing key copies a certificate that cannot be renewed, and leaves that out.
func TestForgedTwinIsNotRenewed(t *testing.T) {
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		dir := filepath.Join(t.TempDir(), "pki")
		stolen, err := ca.Init(dir, identitytest.TrustDomain)
		wantError(t, err, nil)
		c.trust(stolen)
		c.issueFrom("n1", stolen)
		o := c.service("n1")
		token := c.token("admin", clientadmin.TokenSpec{Identity: "orders", Lifetime: time.Hour, NoRenew: true})
		wantError(t, client.Enroll(t.Context(), o, token), nil)
		twin := *leaf(t, o.CertFile)
		twin.RawSubject, twin.Subject = nil, pkix.Name{CommonName: "orders"}
		issuing, err := identity.LoadPair(filepath.Join(dir, "ca.crt"), filepath.Join(dir, "ca.key"))
		wantError(t, err, nil)
		twin.Raw, err = x509.CreateCertificate(rand.Reader, &twin, issuing.Leaf, twin.PublicKey, issuing.PrivateKey)
		wantError(t, errors.Join(err, os.WriteFile(o.CertFile, identity.CertificatesPEM(&twin, issuing.Leaf), 0o600)), nil)
		wantText(t, client.Renew(t.Context(), o), "forged")
	})
}

func TestRenewalLastsAtMostAYear(t *testing.T) {
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		o := c.offline(c.pki.Authority, ca.Request{Name: "orders", TTL: 500 * day})
		wantError(t, client.Renew(t.Context(), o), nil)
		if left := time.Until(leaf(t, o.CertFile).NotAfter); left > 366*day {
			t.Errorf("the renewal lasts for %v", left)
		}
	})
}

// A thief of the issuing key forges a serial number in the renewal chain of an enrolled certificate.
func TestForgedSerialIsAuthorisedByNobody(t *testing.T) {
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		owner := c.enrolled("orders")
		sibling, err := c.pki.Renewal(leaf(t, owner.CertFile))
		wantError(t, err, nil)
		forged := c.offline(c.pki.Authority, sibling)
		for range 2 {
			wantError(t, errors.Join(client.Renew(t.Context(), forged), client.Renew(t.Context(), owner)), nil)
			list := c.issued()
			if got := list[serial(t, forged.CertFile)]; got.By != "" {
				t.Errorf("the forged certificate: %+v", got)
			}
			if got := list[serial(t, owner.CertFile)]; got.By != clients+"admin" {
				t.Errorf("the owner's certificate: %+v", got)
			}
		}
	})
}

// TestRenewalLimitsHostsWithoutTheSetting: n3 has the host of its address, also when it renews without a quorum.
func TestRenewalLimitsHostsWithoutTheSetting(t *testing.T) {
	suite.Need(t, suite.Check)
	withIssuingCluster(t, three, day, func(t *testing.T, c *issuingCluster) {
		forged := func(name, host string) client.Options {
			return c.offline(c.pki.Authority, ca.Request{Name: name, Role: identity.RoleBroker, DNS: []string{host}})
		}
		enrolled := c.service("n1")
		token := c.token("admin", clientadmin.TokenSpec{Identity: "n4", Broker: true, Hosts: []string{"n4.test"}})
		wantError(t, client.Enroll(t.Context(), enrolled, token), nil)
		c.issueFrom("n1", c.pki.Authority)
		wantText(t, client.Renew(t.Context(), forged("n3", "bank.example")), "does not certify bank.example")
		wantText(t, client.Renew(t.Context(), forged("n4", "n3")), "does not certify n3")
		wantError(t, client.Renew(t.Context(), enrolled), nil)
		wantError(t, client.Renew(t.Context(), forged("n3", "n3")), nil)

		c.stop()
		c.hosts = nil
		c.launch("n1")
		time.Sleep(11 * time.Second)
		wantText(t, client.Renew(t.Context(), forged("n3", "bank.example")), "does not certify bank.example")
		wantError(t, client.Renew(t.Context(), forged("n3", "n3")), nil)
	})
}

// A request that the stolen CA has allowed must not be signed by the new one, whenever a reload replaces it.
func TestThiefGainsNothingFromAReloadDuringARequest(t *testing.T) {
	suite.Need(t, suite.Check)
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		dir := filepath.Join(t.TempDir(), "pki")
		stolen, err := ca.Init(dir, identitytest.TrustDomain)
		wantError(t, err, nil)
		next, err := ca.Rotate(dir, ca.Rotation{Stolen: time.Now()})
		wantError(t, err, nil)
		c.trust(stolen)

		var readsBeforeReload atomic.Int64
		synctest.Wait()
		*brokertest.Field[func() *issuer.Config](c.started["n1"].Node, "issuer", "options", "Config") =
			func() *issuer.Config {
				if readsBeforeReload.Add(-1) >= 0 {
					return &issuer.Config{CA: stolen}
				}
				return &issuer.Config{CA: next}
			}
		c.issueFrom("n1", c.pki.Authority) // This wakes the node's own check, so that it sees the function without a race.

		granted := 0
		wantNotFromNext := func(o client.Options, err error) {
			t.Helper()
			if err != nil {
				return
			}

			granted++
			if leaf(t, o.CertFile).CheckSignatureFrom(next.Issuer()) == nil {
				t.Error("the thief has a certificate of the new CA")
			}
		}

		for reads := range int64(8) {
			time.Sleep(time.Minute) // for the limit of requests
			forged := c.offline(stolen, ca.Request{Name: "admin"})
			token, err := c.tokenOf(forged, orders)
			wantError(t, err, nil)

			enrolled := c.service("n1")
			readsBeforeReload.Store(reads)
			wantNotFromNext(enrolled, client.Enroll(t.Context(), enrolled, token.Text))

			readsBeforeReload.Store(reads)
			wantNotFromNext(forged, client.Renew(t.Context(), forged))
		}

		if granted == 0 {
			t.Error("even the stolen CA has granted nothing")
		}
	})
}
