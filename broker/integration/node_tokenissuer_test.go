package integration

import (
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/test/harness/oidctest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestANodeReportsATokenIssuerThatIsDown(t *testing.T) {
	suite.Need(t, suite.Check)
	withPlatform(t, one, nil, func(t *testing.T, p *platform) {
		wantProblems := func(count float64, text string) {
			t.Helper()
			p.wantGauge("n1", "waxwing_oidc_problems", count)

			status, err := json.Marshal(p.member("n1"))
			wantError(t, err, nil)
			if strings.Contains(string(status), p.issuer.URL) != (count > 0) || !strings.Contains(string(status), text) {
				t.Errorf("want %v problems and %q in the status: %s", count, text, status)
			}
		}

		time.Sleep(time.Second)
		wantProblems(0, "")

		p.issuer.Override(oidctest.Down)
		time.Sleep(6 * time.Minute)
		wantProblems(1, "withdrawn")

		p.stop()
		p.start("n1")
		time.Sleep(time.Second)
		wantProblems(1, "cannot be exchanged")
		wantProblems(1, "status 503")

		p.issuer.Override(nil)
		time.Sleep(11 * time.Second)
		wantProblems(0, "")
	})
}

func TestAReloadTrustsThePrivateCAOfATokenIssuer(t *testing.T) {
	suite.Need(t, suite.Check)
	withPlatform(t, one, func(p *platform) { p.blind = "n1" }, func(t *testing.T, p *platform) {
		setRoots := func(roots ...[]byte) {
			wantError(t, os.WriteFile(p.files["n1"].CA, slices.Concat(roots...), 0o600), nil)
			wantError(t, p.started["n1"].Reload(), nil)
		}

		_, err := p.dial(p.pod("shop", "orders-1", "n1"))
		wantText(t, err, "has no keys of the issuer")

		setRoots(p.pki.RootsPEM(), p.issuer.RootsPEM)
		wantError(t, p.send(p.mustDial(p.pod("shop", "orders-2", "n1"))), nil)

		setRoots(p.pki.RootsPEM())
		time.Sleep(6 * time.Minute)
		p.wantGauge("n1", "waxwing_oidc_problems", 1)
	})
}
