package integration

import (
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/test/harness/oidctest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// publishOnce is a short-lived client.
func (p *platform) publishOnce(o client.Options) (client.Welcome, error) {
	conn, outcome, err := client.DialPublish(p.t.Context(), o, "orders", client.Record{Body: []byte("1")})
	if err != nil {
		return client.Welcome{}, err
	}
	defer conn.Close(p.t.Context())

	_, err = outcome.Wait(p.t.Context())
	return conn.Welcome(), err
}

// wantExchanges stops the nodes, and counts the exchanges of n1.
func (p *platform) wantExchanges(want int) {
	p.t.Helper()
	p.stop()
	if got := strings.Count(p.audit.String(), `"event":"exchange"`); got != want {
		p.t.Errorf("got %d exchanges, want %d", got, want)
	}
}

func TestShortLivedClientsShareOneCertificateAndResume(t *testing.T) {
	suite.Need(t, suite.Check)
	withPlatform(t, one, nil, func(t *testing.T, p *platform) {
		o := p.pod("shop", "orders-1", "n1")
		for i := range 20 {
			welcome, err := p.publishOnce(o)
			wantError(t, err, nil)
			if i > 0 && !welcome.Resumed {
				t.Errorf("client %d has not resumed the TLS session", i)
			}
			time.Sleep(5 * time.Second)
		}
		p.wantExchanges(1)
	})
}

func TestConcurrentClientsShareEachCertificate(t *testing.T) {
	suite.Need(t, suite.Check)
	withPlatform(t, one, nil, func(t *testing.T, p *platform) {
		o := p.pod("shop", "orders-1", "n1")
		var clients sync.WaitGroup
		for range 20 {
			clients.Go(func() {
				conn, err := p.dial(o)
				if err == nil {
					time.Sleep(5 * time.Minute)
					err = p.send(conn)
				}
				if err != nil {
					t.Error(err)
				}
			})
		}

		clients.Wait()
		p.wantExchanges(3) // A certificate lasts three minutes, and is replaced after two.
	})
}

func TestANewClientDoesNotInheritACertificateThatNoLongerFits(t *testing.T) {
	suite.Need(t, suite.Check)
	withPlatform(t, one, nil, func(t *testing.T, p *platform) {
		o := p.pod("shop", "orders-1", "n1")
		_, err := p.publishOnce(o)
		wantError(t, err, nil)

		// A new condition ends the certificate, but the token is worth another.
		wantError(t, p.apply(strings.Replace(exchangePolicy, "claims: {", "claims: {name: [orders, billing], ", 1)), nil)
		_, err = p.publishOnce(o)
		wantError(t, err, nil)

		billing := p.key.Sign(oidctest.Pod(p.issuer.URL, "mq", "shop", "billing", "billing-1"))
		wantError(t, os.WriteFile(o.TokenFile, []byte(billing), 0o600), nil)
		if got := p.mustDial(o).Welcome().Identity; !strings.HasSuffix(got, "/billing") {
			t.Errorf("the token of billing gives the identity %s", got)
		}

		p.giveToken(o, "lab", "intruder")
		_, err = p.dial(o)
		wantError(t, err, client.ErrDenied)

		wantError(t, os.WriteFile(o.TokenFile, []byte(billing), 0o600), nil)
		wantError(t, os.WriteFile(o.CAFile, identitytest.New(t).RootsPEM(), 0o600), nil)
		if _, err := p.dial(o); err == nil {
			t.Error("the client trusts a root that its CA file no longer has")
		}
	})
}
