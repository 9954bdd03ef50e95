package integration

import (
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestAnOlderCAIsPointedOut(t *testing.T) {
	suite.Need(t, suite.Check)
	for _, older := range []bool{false, true} {
		pki := identitytest.NewWith(t, ca.Options{URIConstraint: older})
		node := brokertest.Start(t, brokertest.Options{PKI: pki, Policy: brokertest.PolicyFor("orders", "publish", "orders")})
		f := pki.ClientFiles("orders")

		failed, all := examine(t, &setup{server: node.Addr, cert: f.Cert, key: f.Key, ca: f.CA})
		if failed.Check != "" || strings.Contains(all, "change-root.md") != older {
			t.Errorf("want no failure, and the runbook only for an older CA (%v); got %s", older, all)
		}
	}
}
