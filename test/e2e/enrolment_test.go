package e2e

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestEnrolmentPage sets up an issuing node by hand, follows docs/operations/enrollment.md, and then makes mistakes.
func TestEnrolmentPage(t *testing.T) {
	suite.Need(t, suite.Full)
	const page = "docs/operations/enrollment.md"
	w := newPageCommands(t)
	w.write("waxwing.yaml", `node: {id: n1, data_dir: data}
trust_domain: example.org
tls: {cert: n1/n1.crt, key: n1/n1.key, ca: n1/roots.crt}
issuer: {file: issuer.pem, passphrase_file: passphrase, hosts: ["*.example.org"]}
policy: {file: policy.yaml}`)

	w.write("policy.yaml", `bindings:
  - identity: spiffe://example.org/client/admin
    allow:
      - {verbs: [admin, observe]}
      - {verbs: [issue], identities: ["spiffe://example.org/client/*", "spiffe://example.org/broker/*"]}
  - identity: spiffe://example.org/client/orders
    allow:
      - {verbs: [publish], topics: ["orders.>"]}`)

	for line := range strings.Lines(`waxwing pki init pki --trust-domain example.org
waxwing cert issue n1 --pki pki --role broker --dns localhost -o n1
waxwing cert issue admin --pki pki -o admin
waxwing pki export pki issuer.pem --passphrase-file passphrase
waxwing serve -c waxwing.yaml
waxwing context add admin -s localhost:7420 --cert admin/admin.crt --key admin/admin.key --ca admin/roots.crt
waxwing cert enroll --server localhost:7420 --token "$(waxwing token create --identity orders)" --dir orders`) {
		w.step(line)
	}

	// An enrolled folder works wherever it is.
	w.step("mv orders moved && WAXWING_CONFIG_DIR=moved waxwing whoami && mv moved orders")

	for _, block := range blocksOf(t, page) {
		for _, line := range block.script() {
			w.step(line)
		}
	}

	token := string(w.read("token"))
	unused := w.step("waxwing token create --identity found 2>/dev/null")
	w.write("data/passphrase", "not the right one")
	w.write("wrong", "not the right one")
	w.step("install -m 644 passphrase public")

	for _, c := range []struct {
		args string
		code int
		says string
	}{
		{"cert ls", cmdtest.ExitOK, "revoked"},
		{"cert renew", cmdtest.ExitOK, "client/admin"},
		{"cert renew n2/n2.crt", cmdtest.ExitOK, "broker/n2"},
		{"cert renew orders/tls.crt", cmdtest.ExitDenied, "is revoked"},
		{"cert revoke --serial 12", cmdtest.ExitNotFound, "no certificate with serial 12"},
		{"cert enroll --dir again --token " + token, cmdtest.ExitDenied, "waxwing token create"},
		{"cert enroll --dir orders --token " + token, cmdtest.ExitUsage, "--force"},
		{"cert enroll --dir orders --if-missing", cmdtest.ExitOK, ""},
		{"cert issue tls --pki pki -o expired --ttl 1ms --renew --id spiffe://example.org/client/orders",
			cmdtest.ExitOK, ""},
		{"cert enroll --dir expired --if-missing --token " + token, cmdtest.ExitOK, "client/orders"},
		{"cert issue tls --pki pki -o lost --ttl 1ms --renew --id spiffe://example.org/client/lost", cmdtest.ExitOK, ""},
		{"cert revoke lost/tls.crt", cmdtest.ExitOK, ""},
		{"cert enroll --dir lost --if-missing", cmdtest.ExitDenied, "is revoked"},
		{"cert enroll --dir lost --if-missing --token " + unused, cmdtest.ExitOK, "client/found"},
		{"token create --identity x --role broker --dns login.bank.example", cmdtest.ExitFailure, "issuer.hosts"},
		{"token create --identity n3 --role broker", cmdtest.ExitUsage, "--dns"},
		{"serve -c waxwing.yaml --issuer-passphrase-file wrong", cmdtest.ExitConfig, "the passphrase is wrong"},
		{"serve -c waxwing.yaml --issuer-passphrase-file public", cmdtest.ExitConfig, "chmod 600"},
		{"serve -c waxwing.yaml --issuer-passphrase-file data/passphrase", cmdtest.ExitConfig, "inside node.data_dir"},
	} {
		out, code := w.finish(w.command(w.program, strings.Fields(c.args)...))
		if code != c.code || !strings.Contains(out, c.says) {
			t.Errorf("%s: exit code %d, want %d and %q: %s", c.args, code, c.code, c.says, out)
		}
	}

	w.lockOutAndReturn()
	w.wantOnlyHashOnDisk(token)
}

// lockOutAndReturn revokes the issuing CA, and takes that back. It leaves the broker stopped.
func (c *pageCommands) lockOutAndReturn() {
	chain, err := identity.ReadCertificates(c.path("pki/ca.crt"))
	if err != nil {
		c.t.Fatal(err)
	}

	want := func(args string, code int, says string) {
		c.t.Helper()
		if out, got := c.finish(c.command(c.program, strings.Fields(args)...)); got != code || !strings.Contains(out, says) {
			c.t.Errorf("%s: exit code %d, want %d and %q: %s", args, got, code, says, out)
		}
	}

	stop := func() {
		if err := c.broker.Stop(c.t.Context()); err != nil {
			c.t.Fatal(err)
		}
	}

	revoke := fmt.Sprintf("revoke add --spki %x", identity.SPKIHash(chain[0]))
	reset := "revoke reset -y --data-dir data --node-id n1 --since " + time.Now().Format(time.RFC3339Nano)
	want(revoke, cmdtest.ExitFailure, "client/admin) and the nodes n1")
	want(revoke+" --force", cmdtest.ExitOK, "revoked; it cuts off your own certificate, n1")
	want("revoke ls", cmdtest.ExitDenied, "revoked")
	want(reset, cmdtest.ExitFailure, "another process uses it")
	stop()
	want(reset, cmdtest.ExitOK, "start all")
	c.step("waxwing serve -c waxwing.yaml")
	want("revoke ls -s "+c.broker.Ready.Client, cmdtest.ExitOK, "serial")
	stop()
}

func (c *pageCommands) wantOnlyHashOnDisk(text string) {
	token, err := identity.ParseToken(text)
	if err != nil {
		c.t.Fatal(err)
	}

	hash, hashFound := token.Hash(), false
	fs.WalkDir(os.DirFS(c.dir), "data", func(name string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() && !strings.HasPrefix(name, "data/storage/") {
			content := c.read(name)
			hashFound = hashFound || bytes.Contains(content, hash[:])
			if bytes.Contains(content, token.Secret[:]) {
				c.t.Errorf("%s has the secret of a token", name)
			}
		}
		return err
	})
	if !hashFound {
		c.t.Error("the data folder does not have the token's hash")
	}
}

func (l *commandLine) read(name string) []byte {
	l.t.Helper()
	content, err := os.ReadFile(l.path(name))
	if err != nil {
		l.t.Fatal(err)
	}
	return content
}
