package e2e

import (
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
)

// thief tries to keep a way in while the operator follows a runbook.
type thief struct {
	*runbookSite
	authority *ca.Authority    // if its key is stolen
	held      []client.Options // the oldest first
	tokens    []string         // unused
	folders   int
}

// folder returns the options of a new client, which trusts all roots so far.
func (th *thief) folder() client.Options {
	th.folders++
	dir := fmt.Sprint("thief-", th.folders)
	th.admin.sh(fmt.Sprintf("mkdir %s && cat cluster/pki/roots.crt first-pki/roots.crt > %[1]s/roots.crt", dir))
	return th.options(dir)
}

func (th *thief) hold(cert, key []byte) {
	o := th.folder()
	th.check(errors.Join(os.WriteFile(o.CertFile, cert, 0o600), os.WriteFile(o.KeyFile, key, 0o600)))
	th.held = append(th.held, o)
}

func (th *thief) forge(r ca.Request) {
	issued, err := th.authority.Issue(r)
	th.check(err)
	th.hold(issued.CertPEM, issued.KeyPEM)
}

// succeeds repeats a request while it is rate limited, because a real thief is patient.
func (th *thief) succeeds(request func() error) bool {
	err := request()
	for ; errors.Is(err, client.ErrOverloaded); err = request() {
		th.awaitTraffic()
	}
	return err == nil
}

// act forges an admin and a node, uses the tokens of the last time, renews, and creates tokens for an admin and a node.
func (th *thief) act() {
	ctx, before := th.t.Context(), len(th.held)
	if th.authority != nil {
		th.forge(ca.Request{Name: fmt.Sprint("forged-", th.folders)}) // the policy makes every client an admin
		th.forge(ca.Request{Name: "node-4", Role: identity.RoleBroker, DNS: []string{"n4.example.org"}})
	}

	th.tokens = slices.DeleteFunc(th.tokens, func(token string) bool {
		o := th.folder()
		enrolled := th.succeeds(func() error { return client.Enroll(ctx, o, token) })
		if enrolled {
			th.held = append(th.held, o)
		}
		return enrolled
	})

	created := false
	for i, o := range slices.Backward(th.held) {
		if i >= before || i < 8 { // the rate limit would make it slow to renew all
			th.succeeds(func() error { return client.Renew(ctx, o) })
		}
		created = created || th.createTokens(o)
	}
}

func (th *thief) createTokens(o client.Options) (created bool) {
	c, err := client.Dial(th.t.Context(), o)
	if err != nil {
		return false
	}
	defer c.Close(th.t.Context())

	name := fmt.Sprint("enrolled-", th.folders)
	node := admin.TokenSpec{Identity: name, Broker: true, Hosts: []string{"n3.example.org"}}
	for _, spec := range []admin.TokenSpec{{Identity: name}, node} {
		if token, err := admin.New(c).Certificates().CreateToken(th.t.Context(), spec); err == nil {
			th.tokens, created = append(th.tokens, token.Text), true
		}
	}
	return created
}

// wantShutOut lets the thief try once more. Then no node accepts the thief, and a service does not take it for a node.
func (th *thief) wantShutOut() {
	th.act()
	roots, err := identity.ReadCertificates(th.path("orders/roots.crt"))
	th.check(err)
	for _, o := range th.held {
		th.succeeds(func() error { return client.Renew(th.t.Context(), o) })
		chain, err := identity.ReadCertificates(o.CertFile)
		th.check(err)
		if slices.Contains(th.connects(o), nil) {
			th.t.Errorf("the thief is the client %s", chain[0].URIs[0])
		}
		if _, err := chain[0].Verify(x509.VerifyOptions{Roots: identity.CertPool(roots...),
			Intermediates: identity.CertPool(chain[1:]...)}); err == nil {
			th.t.Errorf("the thief is the broker %s for %v", chain[0].URIs[0], chain[0].DNSNames)
		}
	}

	th.t.Logf("the thief has %d certificates and %d tokens", len(th.held), len(th.tokens))
}
