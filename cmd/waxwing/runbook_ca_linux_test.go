package main

import (
	"crypto/tls"
	"errors"
	"os"
	"strings"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity"
)

// changeRoot has two more clients that do nothing by themselves. One must be accepted until the old CA is retired, and
// the other one prevents that.
func changeRoot(s *runbookSite) {
	s.must("cert", "issue", "tls", "--pki", "pki", "-o", "sleeper")
	sleeper, laggard := s.options("sleeper"), s.enrol("laggard")
	early := strings.Fields(s.step("waxwing token create --identity early 2>/dev/null"))[0]
	s.follow(func(line string) string {
		s.wantAccepted(sleeper)
		if strings.HasPrefix(line, "waxwing pki export") {
			s.wantRetireRefused("node\tn1\tit issues from", "node\tn3\tits certificate is from",
				"connection\tspiffe://example.org/client/billing", "certificate\tspiffe://example.org/client/orders")
		}
		if strings.HasPrefix(line, "waxwing pki status") {
			s.wantRetireRefused("certificate\tspiffe://example.org/client/laggard")
			s.check(client.Renew(s.t.Context(), laggard))
			s.check(client.Enroll(s.t.Context(), s.options("."), early))
		}
		return line
	})
	s.awaitRefused(sleeper)
	s.wantAccepted(laggard)
	s.wantOnlyNewRoot()
}

func (s *runbookSite) wantRetireRefused(users ...string) {
	s.t.Helper()
	out, code := s.run("pki", "retire", "pki")
	for _, user := range users {
		if code != cli.ExitFailure || !strings.Contains(out, user) {
			s.t.Fatalf("pki retire: exit code %d, want a refusal with %q: %s", code, user, out)
		}
	}
}

// wantOnlyNewRoot waits until the services have dropped the old root, and the agent has told its program.
func (s *runbookSite) wantOnlyNewRoot() {
	roots, err := identity.ReadCertificates(s.path("pki/roots.crt"))
	if s.check(err); len(roots) != 1 {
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
	for _, server := range s.servers {
		conn, err := tls.Dial("tcp", server, &tls.Config{RootCAs: identity.CertPool(roots...),
			Certificates: []tls.Certificate{*pair}, NextProtos: []string{identity.ALPNClient}})
		s.check(err)
		if n := len(conn.ConnectionState().PeerCertificates); n != 2 { // OpenSSL would stop at that of the old root
			s.t.Errorf("%s presents %d certificates", server, n)
		}
		conn.Close()
	}
}

// stolenIssuingKey has a thief who forges an admin's certificate, and tries to keep a way in.
func stolenIssuingKey(s *runbookSite) {
	s.must("cert", "issue", "tls", "--id", "spiffe://example.org/client/admin", "--pki", "pki", "-o", "thief")
	thief := s.options("thief")
	token := strings.Fields(s.step("waxwing token create --identity backdoor --cert thief/tls.crt --key thief/tls.key " +
		"2>/dev/null"))[0]
	s.must("cert", "issue", "tls", "--id", "spiffe://example.org/broker/n2", "--dns", "bank.example", "--pki", "pki",
		"-o", "broker")
	broker := s.options("broker")
	s.check(client.Renew(s.t.Context(), broker)) // so the log has it
	wantNoWayIn := func() {
		if err := client.Renew(s.t.Context(), broker); err == nil {
			s.t.Fatal("the forged certificate of a node was renewed")
		}
		if err := client.Renew(s.t.Context(), thief); err == nil {
			s.t.Fatal("the forged certificate was renewed")
		}
		if err := client.Enroll(s.t.Context(), s.options("."), token); err == nil || !errors.Is(err, client.ErrDenied) &&
			!strings.Contains(err.Error(), "its root is not the one") {
			s.t.Fatalf("the thief's token: %v", err)
		}
	}
	s.follow(func(line string) string {
		if strings.HasPrefix(line, "waxwing pki retire") {
			s.wantAccepted(thief)
			wantNoWayIn()
		}
		return line
	})
	s.awaitRefused(thief)
	wantNoWayIn()
	s.wantOnlyNewRoot()
}
