package e2e

import (
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// startEndingSite starts an issuing node. The context is that of the admin, and every client is an admin.
func startEndingSite(t *testing.T) *pageCommands {
	suite.Need(t, suite.Full)
	w := newPageCommands(t)
	w.write("waxwing.yaml", `node: {id: n1, data_dir: data}
trust_domain: example.org
tls: {cert: n1/n1.crt, key: n1/n1.key, ca: n1/roots.crt}
issuer: {file: issuer.pem, passphrase_file: passphrase}
policy: {file: policy.yaml}`)

	w.write("policy.yaml", `bindings:
  - identity: spiffe://example.org/client/*
    allow:
      - {verbs: [admin, observe]}
      - {verbs: [issue], identities: ["spiffe://example.org/client/*"]}
  - {identity: spiffe://example.org/client/bound, allow: [{verbs: [observe]}]}`)

	for line := range strings.Lines(`waxwing pki init pki --trust-domain example.org
waxwing cert issue n1 --pki pki --role broker --dns localhost -o n1
waxwing cert issue admin --pki pki -o admin
waxwing pki export pki issuer.pem --passphrase-file passphrase
waxwing serve -c waxwing.yaml
waxwing context add admin -s localhost:7420 --cert admin/admin.crt --key admin/admin.key --ca admin/roots.crt`) {
		w.step(line)
	}
	return w
}

// wantExit runs a command with arguments that contain no spaces.
func (c *pageCommands) wantExit(code int, says, args string) {
	c.t.Helper()
	out, got := c.finish(c.command(c.program, strings.Fields(args)...))
	if got != code || !strings.Contains(out, says) {
		c.t.Errorf("%s: exit code %d, want %d and %q: %s", args, got, code, says, out)
	}
}

func TestCertRevokeWithPKIReachesTheClusterOrFails(t *testing.T) {
	w := startEndingSite(t)
	w.step("waxwing cert issue first --pki pki && waxwing cert issue second --pki pki")

	w.wantExit(0, "", "cert revoke first.crt --pki pki --dry-run")
	w.wantExit(1, "lockout", "cert revoke admin/admin.crt --pki pki")
	w.step("test ! -e pki/crl.pem")

	w.wantExit(0, "crl.pem", "cert revoke first.crt --pki pki")
	w.wantExit(4, "revoked", "whoami --cert first.crt --key first.key")

	w.broker.Kill()
	w.wantExit(5, "--offline", "cert revoke second.crt --pki pki --timeout 1s")
	w.wantExit(2, "--pki", "cert revoke second.crt --offline")
	w.wantExit(0, "crl.pem", "cert revoke second.crt --pki pki --offline")
	for _, name := range []string{"first", "second"} {
		w.wantExit(4, "is on the list", "cert renew --pki pki "+name+".crt")
	}
}

func TestRevokingAnUnknownIdentityIsRecordedButFails(t *testing.T) {
	w := startEndingSite(t)
	const revoke = "revoke add -q --identity spiffe://example.org/client/"
	w.step("waxwing cert issue seen --pki pki && waxwing whoami --cert seen.crt --key seen.key")
	w.step("waxwing token create --identity invited")

	for range 2 {
		w.wantExit(1, "spelling", revoke+"sene")
	}
	w.wantExit(0, "client/sene", "revoke ls")

	for _, known := range []string{"seen", "bound", "invited"} {
		w.wantExit(0, "", revoke+known)
	}
}

func TestRevokingAnAuthorizerNeedsADecisionOnItsDescendants(t *testing.T) {
	w := startEndingSite(t)
	w.step("waxwing cert issue parent --pki pki")
	w.step(`waxwing cert enroll --dir child --token ` +
		`"$(waxwing token create --identity child --cert parent.crt --key parent.key)"`)
	const asChild = "whoami --cert child/tls.crt --key child/tls.key"

	w.wantExit(1, "--keep-descendants", "cert revoke parent.crt -q")
	w.wantExit(4, "revoked", "whoami --cert parent.crt --key parent.key")
	w.wantExit(1, "client/child", "revoke add -q --identity spiffe://example.org/client/parent")

	w.wantExit(2, "", "cert revoke parent.crt --descendants --keep-descendants")
	w.wantExit(0, "", "cert revoke parent.crt --keep-descendants")
	w.wantExit(0, "", asChild)

	w.wantExit(0, "", "cert revoke parent.crt --descendants --pki pki")
	w.wantExit(4, "revoked", asChild)
	w.wantExit(4, "is on the list", "cert renew child/tls.crt --pki pki")
	w.wantExit(0, "", "cert revoke parent.crt")
}

func TestALifetimeNeedsADecisionOnRenewal(t *testing.T) {
	w := startEndingSite(t)
	const issue = "cert issue guest --pki pki --force --ttl 8h "

	w.wantExit(2, "--no-renew", issue)
	w.wantExit(2, "--no-renew", issue+"--renew --no-renew")
	w.step("test ! -e guest.crt")

	w.wantExit(0, "", issue+"--no-renew")
	w.wantExit(4, "cannot be renewed", "cert renew guest.crt")
	for _, flag := range []string{"--renew", "--last-day 30d"} {
		w.wantExit(0, "", issue+flag)
		w.wantExit(0, "", "cert renew guest.crt")
	}

	w.wantExit(0, "", "cert issue n2 --pki pki --ttl 8h --role broker --dns localhost")
}
