package e2e

import (
	"os"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const fipsOnly = "GODEBUG=fips140=only"

// TestClusterWithFIPSOnly runs three nodes and the commands with only approved algorithms. What needs others says so.
func TestClusterWithFIPSOnly(t *testing.T) {
	suite.Need(t, suite.Full)
	t.Parallel()
	s := &threeNodes{newProcesses(t, processtest.Options{Nodes: 3, HTTPS: true, Kafka: true})}
	if err := os.WriteFile(s.path("data.keys"), []byte(newDataKey()), 0o600); err != nil {
		t.Fatal(err)
	}

	s.Set(map[string]string{"encryption.key_file": s.path("data.keys")})
	for _, name := range threeNames {
		s.Spawn(name, fipsOnly)
	}

	s.Await(threeNames...)
	s.share(s.keepsSession("visitor"))
	s.issue(ca.Request{Name: "admin"})
	if code, text, err := s.page("admin", "/readyz"); err != nil || code != 200 {
		t.Errorf("/readyz: %d, %v: %s", code, err, text)
	}
	if err := s.Authority.ExportFile(s.path("argon2.pem"), s.path("passphrase")); err != nil {
		t.Fatal(err)
	}

	issuer := func(file string) string {
		return "serve -c n1.yaml --issuer-passphrase-file passphrase --issuer-file " + file
	}
	for _, c := range []struct{ command, refusal string }{
		{"topic create orders", ""},
		{"pub orders hello", ""},
		{"sub orders --from earliest -n 1", ""},
		{"doctor --kafka " + s.Address("n1").Kafka, ""},
		{"snapshot save backup", "--allow-plaintext"},
		{"snapshot save backup --allow-plaintext", ""},
		{"snapshot restore backup --data-dir restored --node-id n1 -c n1.yaml", ""},
		{"storage verify restored", "an encryption key is missing"},
		{"storage verify restored --encryption-key-file data.keys", ""},
		{"storage verify restored --encryption-key-file /dev/null", "chmod 600"},
		{"archive keygen archive.key", "GODEBUG=fips140=only does not allow"},
		{"audit verify -c n1.yaml", ""},
		{"pki init pki --trust-domain " + siteTrustDomain, ""},
		{"cert issue orders --pki pki -o orders", ""},
		{"pki export pki pbkdf2.pem --passphrase-file passphrase", ""},
		{issuer("pbkdf2.pem"), "is not in"}, // it is decrypted, and is of another root
		{issuer("argon2.pem"), "Argon2id, which GODEBUG=fips140=only does not allow"},
		{"handshake", "GODEBUG=fips140=only does not allow"},
		{"demo", "GODEBUG=fips140=only does not allow"},
		{"serve -c n1.yaml --archive-url file:///none --archive-recipients age1x", "GODEBUG=fips140=only does not allow"},
	} {
		words, err := s.program("admin", []string{fipsOnly}, strings.Fields(c.command)...)
		if (err != nil) != (c.refusal != "") || !strings.Contains(words, c.refusal) {
			t.Errorf("%s: got %v, want the refusal %q: %s", c.command, err, c.refusal, words)
		}
	}
}
