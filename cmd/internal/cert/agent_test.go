package cert

import (
	"bytes"
	"context"
	"crypto/x509"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestAgent lets an agent renew a certificate for a day, and then revokes the certificate.
func TestAgent(t *testing.T) {
	suite.Need(t, suite.Check)
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		var said bytes.Buffer
		a := &cli.App{Stdout: new(bytes.Buffer), Stderr: &said, Env: func(string) string { return "" }}
		authority, err := ca.Init(filepath.Join(dir, "pki"), "example.org")
		if err != nil {
			t.Fatal(err)
		}
		issue := issueFlags{pki: filepath.Join(dir, "pki"), role: "client", to: destination{dir: dir}, ttl: "3h"}
		if err := issueCert(a, "orders", &issue); err != nil {
			t.Fatal(err)
		}
		file := filepath.Join(dir, "orders.crt")
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- runAgent(ctx, a, []string{file}, agentFlags{pki: issue.pki, interval: time.Minute}) }()

		first, renewals := leaf(t, dir), 0
		for last, end := first, time.Now().Add(24*time.Hour); time.Now().Before(end); {
			time.Sleep(time.Minute)
			synctest.Wait()
			now := leaf(t, dir)
			if left := time.Until(now.NotAfter); left < time.Hour-time.Minute {
				t.Fatalf("the certificate is valid for another %v only", left)
			}
			if !now.Equal(last) {
				last = now
				renewals++
			}
		}
		if renewals < 8 || renewals > 13 {
			t.Errorf("%d renewals in a day", renewals)
		}
		if err := authority.Revoke(leaf(t, dir).SerialNumber); err != nil {
			t.Fatal(err)
		}
		revoked := leaf(t, dir)
		time.Sleep(4 * time.Hour)
		synctest.Wait()
		if !leaf(t, dir).Equal(revoked) || strings.Count(said.String(), "revoked") != 1 {
			t.Errorf("after the revocation: %s", said.String())
		}
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("stopped: %v", err)
		}

		issue.to.ifMissing = true
		if err := issueCert(a, "orders", &issue); err != nil {
			t.Fatal(err)
		}
		renewed := leaf(t, dir)
		if renewed.Equal(revoked) {
			t.Error("cert issue --if-missing keeps an expired certificate")
		}
		if err := issueCert(a, "orders", &issue); err != nil || !leaf(t, dir).Equal(renewed) {
			t.Errorf("cert issue --if-missing replaces a valid certificate: %v", err)
		}
	})
}

// leaf reads a certificate, which must fit its key.
func leaf(t *testing.T, dir string) *x509.Certificate {
	t.Helper()
	p, err := identity.LoadPair(filepath.Join(dir, "orders.crt"), filepath.Join(dir, "orders.key"))
	if err != nil {
		t.Fatal(err)
	}
	return p.Leaf
}

// TestAgentRepeatsFailedCommand: the command fails once, and must run once more, but not at each check.
func TestAgentRepeatsFailedCommand(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		var said bytes.Buffer
		a := &cli.App{Stdout: new(bytes.Buffer), Stderr: &said, Env: func(string) string { return "" }}
		issue := issueFlags{pki: filepath.Join(dir, "pki"), role: "client", to: destination{dir: dir}, ttl: "3h"}
		if _, err := ca.Init(issue.pki, "example.org"); err != nil {
			t.Fatal(err)
		}
		if err := issueCert(a, "orders", &issue); err != nil {
			t.Fatal(err)
		}

		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Hour)
		defer cancel()

		err := runAgent(ctx, a, []string{filepath.Join(dir, "orders.crt")}, agentFlags{pki: issue.pki,
			interval: 10 * time.Minute, exec: `echo called; ! mkdir "$WAXWING_CHANGED_CERT.tried"`})
		if out := said.String(); err != nil || strings.Count(out, "called") != 2 || strings.Count(out, "--exec failed") != 1 {
			t.Errorf("%v: %s", err, out)
		}
	})
}
