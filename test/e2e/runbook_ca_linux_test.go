package e2e

import (
	"crypto/tls"
	"os"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/identity"
)

// changeRoot has two more clients that do nothing by themselves. One must be accepted until the old CA is retired, and
// the other one prevents that. A thief has revoked certificates, and finds the old key once it is retired.
func changeRoot(s *runbookSite) {
	s.admin.sh("waxwing cert issue tls --pki cluster/pki -o sleeper")
	sleeper, laggard := s.options("sleeper"), s.enrol("laggard")
	early := s.admin.sh("waxwing token create --identity early")
	th := &thief{runbookSite: s, held: []client.Options{s.enrol("stolen")}}
	th.act()
	th.act()
	s.admin.sh("waxwing cert revoke stolen/tls.crt --descendants")

	s.admin.sh("waxwing snapshot save old.snap --recipient $(waxwing archive keygen old.key | grep -o 'age1[a-z0-9]*')")

	s.underLoad(sectionOf(s.t, s.page, ""), func(line string) string {
		th.act()
		s.wantAccepted(sleeper)
		if strings.HasPrefix(line, "waxwing cluster update-hosts") {
			s.wantRetireRefused("node\tnode-1\tit issues from", "node\tnode-4\tits certificate is from",
				"connection\tspiffe://example.org/client/billing", "certificate\tspiffe://example.org/client/orders")
		}

		if strings.HasPrefix(line, "waxwing pki status") {
			s.wantRetireRefused("certificate\tspiffe://example.org/client/laggard")
			s.admin.sh("! waxwing pki status cluster/pki --wait 1ms")
			s.check(client.Renew(s.t.Context(), laggard))
			s.check(client.Enroll(s.t.Context(), s.options("."), early))
		}
		return line
	})

	const verify = "waxwing snapshot verify old.snap --decrypt-key old.key --ca cluster/pki/"
	s.find("retired-roots.crt", s.admin.sh("! "+verify+"roots.crt 2>&1"))
	s.admin.sh(verify + "retired-roots.crt")

	s.awaitRefused(sleeper)
	s.wantAccepted(laggard)
	s.wantOnlyNewRoot()
	th.authority = s.authority
	th.wantShutOut()
}

func (s *runbookSite) wantRetireRefused(users ...string) {
	s.t.Helper()
	out, code := s.finish(s.admin.cmd("waxwing pki retire cluster/pki"))
	for _, user := range users {
		if code != cmdtest.ExitFailure || !strings.Contains(out, user) {
			s.t.Fatalf("pki retire: exit code %d, want a refusal with %q: %s", code, user, out)
		}
	}
}

// wantOnlyNewRoot waits until the services have dropped the old root, and the agent has told its program.
func (s *runbookSite) wantOnlyNewRoot() {
	roots, err := identity.ReadCertificates(s.path("cluster/pki/roots.crt"))
	s.check(err)
	if len(roots) != 1 {
		s.t.Fatalf("the CA has %d roots", len(roots))
	}

	root := string(identity.CertificatesPEM(roots...))
	s.awaitFile("orders/roots.crt", func() string { return root })
	s.awaitFile("billing/loaded", func() string {
		return string(s.read("billing/tls.key")) + string(s.read("billing/tls.crt")) + root
	})
	if info, err := os.Stat(s.path("billing/java.pem")); err != nil || info.Mode().Perm() != 0o600 {
		s.t.Errorf("the file with the key: %v, %v", info, err)
	}

	s.wantAccepted(s.options("billing"))
	s.wantAccepted(s.enrol("newcomer"))
	pair, err := identity.LoadPair(s.path("billing/java.pem"), s.path("billing/java.pem"))
	s.check(err)
	for _, host := range s.hosts {
		raw, err := s.dialContext(s.t.Context(), "tcp", host.name+":7420")
		s.check(err)

		conn := tls.Client(raw, &tls.Config{ServerName: host.name, RootCAs: identity.CertPool(roots...),
			Certificates: []tls.Certificate{*pair}, NextProtos: []string{identity.ALPNClient}})
		s.check(conn.Handshake())
		if n := len(conn.ConnectionState().PeerCertificates); n != 2 { // OpenSSL would stop at that of the old root
			s.t.Errorf("%s presents %d certificates", host.name, n)
		}
		conn.Close()
	}
}

// stolenIssuingKey has a thief who begins with a certificate that seems to be a renewal of that of orders.
func stolenIssuingKey(s *runbookSite) {
	s.awaitTraffic()
	theft, th := time.Now().Format(time.RFC3339Nano), &thief{runbookSite: s, authority: s.authority}
	s.awaitTraffic()
	orders, err := identity.ReadCertificates(s.path("orders/tls.crt"))
	s.check(err)
	sibling, err := s.authority.Renewal(orders[0])
	s.check(err)
	th.forge(sibling)
	th.act()

	s.underLoad(sectionOf(s.t, s.page, ""), func(line string) string {
		th.act()
		if strings.HasPrefix(line, "waxwing pki status") { // the thief keeps the list from getting empty
			for strings.Contains(s.admin.sh("waxwing pki status cluster/pki"), "client/billing") {
				s.awaitTraffic()
			}
			line = strings.Replace(line, "2m", "1s || test $? = 1", 1)
		}
		return strings.ReplaceAll(line, "TIME", theft)
	})

	s.wantOnlyNewRoot()
	th.wantShutOut()
}
