package integration

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// atNode runs do as the admin, connected to one node.
func (c *issuingCluster) atNode(id string, do func(*admin.Cluster) error) error {
	f := c.pki.ClientFiles("admin")
	o := client.Options{Servers: []string{id}, CertFile: f.Cert, KeyFile: f.Key, CAFile: f.CA}
	return c.as(o, func(conn *client.Client) error { return do(admin.New(conn).Cluster()) })
}

// member returns what a node says about itself.
func (c *issuingCluster) member(id string) (member admin.MemberInfo) {
	c.t.Helper()
	wantError(c.t, c.atNode(id, func(cluster *admin.Cluster) error {
		info, err := cluster.Status(c.t.Context())
		for _, m := range info.Members {
			if m.ID == id {
				member = m
			}
		}
		return err
	}), nil)
	return member
}

func (c *issuingCluster) wantGauge(id, name string, want float64) {
	c.t.Helper()
	_, _, registry := c.started[id].Parts()
	families, err := registry.Gather()
	wantError(c.t, err, nil)

	for _, f := range families {
		if f.GetName() == name && f.GetMetric()[0].GetGauge().GetValue() == want {
			return
		}
	}
	c.t.Errorf("%s of %s is not %v", name, id, want)
}

func TestTheLastIssuingVoterStays(t *testing.T) {
	suite.Need(t, suite.Check)
	withIssuingCluster(t, three, day, func(t *testing.T, c *issuingCluster) {
		remove := func(id string, force bool) error {
			return c.atNode("n3", func(cluster *admin.Cluster) error {
				return cluster.Remove(t.Context(), id, admin.RemoveOptions{Force: force})
			})
		}

		// n3 is configured to renew only at n1, so it must find n2 by itself.
		wantError(t, remove("n1", false), nil)
		wantError(t, c.started["n1"].Stop(), nil)
		time.Sleep(time.Minute + 10*time.Second)
		if problem := c.member("n3").RenewalError; problem != "" {
			t.Errorf("n2 issues, but n3 reports %q", problem)
		}

		peer := c.member("n2").Peer
		demote := func(cluster *admin.Cluster) error { return cluster.JoinStandby(t.Context(), "n2", peer) }
		wantText(t, remove("n2", false), "issues certificates")
		wantText(t, c.atNode("n3", demote), "issues certificates")

		force := func(cluster *admin.Cluster) error { return cluster.ForceStandby(t.Context(), "n2", peer) }
		wantError(t, c.atNode("n3", force), nil)
		wantError(t, remove("n2", true), nil)
		time.Sleep(time.Minute + 10*time.Second)
		if problem := c.member("n3").RenewalError; !strings.Contains(problem, "nodes.md") {
			t.Errorf("no node issues, but n3 reports %q", problem)
		}
	})
}

func TestARefusedRenewalShowsBeforeItIsDue(t *testing.T) {
	suite.Need(t, suite.Check)
	withIssuingCluster(t, three, 30*day, func(t *testing.T, c *issuingCluster) {
		allow := func(host string) {
			c.issueFrom("n1", c.pki.Authority, host)
			c.issueFrom("n2", c.pki.Authority, host)
			c.issueFrom("n3", nil)
		}

		allow("other")
		c.wantGauge("n3", "waxwing_certificate_renewal_failing", 1)
		if problem := c.member("n3").RenewalError; !strings.Contains(problem, "does not certify n3") {
			t.Errorf("got the problem %q, want the refusal", problem)
		}

		allow(ca.AnyHost)
		c.wantGauge("n3", "waxwing_certificate_renewal_failing", 0)

		c.started["n3"].ReportReload(errors.New("wrong passphrase"))
		c.wantGauge("n3", "waxwing_reload_failing", 1)
		c.started["n3"].ReportReload(nil)
		c.wantGauge("n3", "waxwing_reload_failing", 0)
	})
}

func TestAnEarlierVoterRenewsALaterHost(t *testing.T) {
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		dir := t.TempDir()
		first, err := ca.Init(dir, identitytest.TrustDomain, "n1")
		wantError(t, err, nil)
		c.trust(first)
		c.issueFrom("n1", first, ca.AnyHost)

		// A token could never work, so there is none.
		wantText(t, c.asAdmin("admin", func(conn *client.Client) error {
			spec := admin.TokenSpec{Identity: "n4", Broker: true, Hosts: []string{"n4"}}
			_, err := admin.New(conn).Certificates().CreateToken(t.Context(), spec)
			return err
		}), "cluster add-host")

		wider, err := ca.AddHosts(dir, "", ca.Hosts{"n4"})
		wantError(t, err, nil)
		later := c.offline(wider, ca.Request{Name: "n4", Role: identity.RoleBroker, DNS: []string{"n4"}})

		// The second renewal shows that the first has left a valid chain.
		for range 2 {
			time.Sleep(time.Second)
			wantError(t, client.Renew(t.Context(), later), nil)
		}

		c.issueFrom("n1", first, "n1")
		wantText(t, client.Renew(t.Context(), later), "issuer.hosts")
	})
}

func TestAFailedEnrolmentLeavesNoRoots(t *testing.T) {
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		token := c.token("admin", admin.TokenSpec{Identity: "orders"})
		wantError(t, client.Enroll(t.Context(), c.service("n1"), token), nil)

		o := c.service("n1")
		wantError(t, client.Enroll(t.Context(), o, token), client.ErrDenied)
		_, err := os.Stat(o.CAFile)
		wantError(t, err, os.ErrNotExist)

		// Roots that were there before stay.
		wantError(t, os.WriteFile(o.CAFile, c.pki.RootsPEM(), 0o644), nil)
		wantError(t, client.Enroll(t.Context(), o, token), client.ErrDenied)
		_, err = os.Stat(o.CAFile)
		wantError(t, err, nil)
	})
}

// A link ends with the certificate that has opened it, even if the node has a new one by then.
func TestNoNodeIsSilentWhileItsLinkIsReplaced(t *testing.T) {
	suite.Need(t, suite.Check)
	const lifetime = 30 * time.Second
	withIssuingCluster(t, three, lifetime, func(t *testing.T, c *issuingCluster) {
		time.Sleep(5 * time.Second) // The nodes open their links.

		wantError(t, c.atNode("n1", func(cluster *admin.Cluster) error {
			for end := time.Now().Add(lifetime); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
				_, silent, err := cluster.Clients(t.Context())
				if err != nil || len(silent) > 0 {
					t.Fatalf("silent nodes %v: %v", silent, err)
				}
			}
			return nil
		}), nil)
	})
}
