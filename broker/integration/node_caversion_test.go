package integration

import (
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/golden"
)

// withFirstVersion runs a test on an issuing node whose data folder release 0.1.0 has written.
func withFirstVersion(t *testing.T, o ca.Options, test func(*testing.T, *issuingCluster)) {
	synctest.Test(t, func(t *testing.T) {
		dir := golden.Unpack(t, filepath.Join(golden.Set(t, format.First), "alone.tar.gz"))
		time.Sleep(10 * time.Minute) // The folder was written at about this time.

		pki := identitytest.NewWith(t, o)
		own := pki.Save("n1-own", pki.Must(ca.Request{Name: "n1", Role: identity.RoleBroker, DNS: one}))
		nodes := brokertest.NewCluster(t, brokertest.Options{Memory: true, Dir: dir, PKI: pki})
		c := &issuingCluster{t: t, pki: pki, nodes: nodes, network: &nodes.Clients,
			files: map[string]identitytest.Files{"n1": own}, started: map[string]*brokertest.Node{}}
		t.Cleanup(c.stop)

		c.start("n1")
		test(t, c)
	})
}

// This is the case of an old backup on the hosts of a new cluster, whose CA has no name constraint on URIs.
func TestDataOfTheFirstVersionIssuesFromANewCA(t *testing.T) {
	withFirstVersion(t, ca.Options{}, func(t *testing.T, c *issuingCluster) {
		service := c.offline(c.pki.Authority, ca.Request{Name: "a"})
		wantError(t, client.Renew(t.Context(), service), nil)
	})
}
