package e2e

import (
	"encoding/base64"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// misplacedCommands get a secret as $S. Those for the file of a secret also get passphrases and raw keys, which no
// other setting could tell from a mistyped value.
var misplacedCommands = []struct {
	forSecrets bool
	lines      []string
}{
	{true, []string{
		`WAXWING_KEY="$S" waxwing whoami`, `WAXWING_KEY="$S" waxwing whoami --key-mode any`,
		`WAXWING_KEY="$S" waxwing doctor`, `WAXWING_KEY="$S" waxwing handshake`, `WAXWING_KEY="$S" waxwing cert renew`,
		`waxwing pub t x --key="$S"`, `waxwing cert inspect c/c.crt --key="$S"`,
		`waxwing context add x -s x --cert c/c.crt --ca c/roots.crt --key="$S"`,
		`WAXWING_TOKEN="$S" waxwing cert enroll --dir e`,
		`waxwing snapshot verify waxwing.yaml --decrypt-key="$S"`,
		`waxwing storage verify c --encryption-key-file="$S"`,
		`WAXWING_ENCRYPTION_KEY_FILE="$S" waxwing storage verify c`,
		`waxwing pki rotate pki --root-key="$S"`, `waxwing pki export pki other.pem --passphrase-file="$S"`,
		`waxwing config show -c waxwing.yaml --encryption-key-file="$S"`,
		`waxwing config show -c waxwing.yaml --encryption-key-command="$S"`,
		`WAXWING_TLS_KEY="$S" node`, `WAXWING_TLS_KEY_MODE=any WAXWING_TLS_KEY="$S" node`,
		`WAXWING_TLS_SERVER_CERT=n1/n1.crt WAXWING_TLS_SERVER_KEY="$S" node`,
		`WAXWING_ISSUER_FILE=issuer.pem WAXWING_ISSUER_PASSPHRASE_FILE="$S" node`,
		`WAXWING_ISSUER_FILE="$S" WAXWING_ISSUER_PASSPHRASE_FILE=passphrase node`,
		`WAXWING_ENCRYPTION_KEY_FILE="$S" node`, `WAXWING_ENCRYPTION_KEY_COMMAND="$S" node`,
	}},
	{false, []string{
		`WAXWING_CERT="$S" waxwing whoami`, `WAXWING_CA="$S" waxwing doctor`, `WAXWING_KEY_MODE="$S" waxwing whoami`,
		`WAXWING_KEY="$S" waxwing context show -o json`, `WAXWING_CA="$S" waxwing audit verify c`,
		`waxwing cert enroll "$S"`, `waxwing cert inspect "$S"`, `waxwing cert renew c/c.crt --pki pki --key="$S"`,
		`WAXWING_CONTEXT="$S" waxwing whoami`, `WAXWING_CERT="\"$S\"" waxwing whoami`,
		`WAXWING_TLS_CERT="$S" node`, `WAXWING_ARCHIVE_URL=file:///none WAXWING_ARCHIVE_RECIPIENTS="$S" node`,
	}},
}

func TestMisplacedSecretsAreNotShown(t *testing.T) {
	suite.Need(t, suite.Full)
	t.Parallel()

	w := withOwnCA(t)
	w.step(`waxwing archive keygen archive.key; grep ^AGE archive.key >age`)
	key := w.step("cat n1/n1.key")
	recognised := []string{key, strings.ReplaceAll(key, "\n", `\n`), strings.Split(key, "-----")[2],
		w.step("cat age"), w.step("cat issuer.pem"), identity.Token{}.Text()}
	others := []string{"a MarkedPassphrase, too", strings.Repeat("5ec2e7", 11)[:64]}

	const prelude = `export WAXWING_SERVER=127.0.0.1:1 WAXWING_CERT=c/c.crt WAXWING_KEY=c/c.key WAXWING_CA=c/roots.crt
		node() { waxwing config check waxwing.yaml || waxwing serve -c waxwing.yaml --log-level debug; }
		S=$(cat secret)
		`
	pieces := regexp.MustCompile(`[[:alnum:]]{12}`)

	for _, group := range misplacedCommands {
		secrets := slices.Clone(recognised)
		if group.forSecrets {
			secrets = append(secrets, others...)
		}
		for _, plain := range secrets {
			if plain != recognised[2] { // It is in base64 already.
				secrets = append(secrets, base64.StdEncoding.EncodeToString([]byte(plain)))
			}
		}

		for _, secret := range secrets {
			w.write("secret", secret)
			for _, line := range group.lines {
				said := w.step(prelude + line + "; true")
				shows := func(piece string) bool { return strings.Contains(said, piece) }
				if slices.ContainsFunc(pieces.FindAllString(secret, -1), shows) || shows("unknown flag") {
					t.Errorf("%s: %.200q", line, said)
				}
			}
		}
	}
}

// withOwnCA prepares the CA in pki, the client c, and the issuing node n1, which is not started.
func withOwnCA(t *testing.T) *pageCommands {
	w := newPageCommands(t)
	w.step(`set -e
		waxwing pki init pki --trust-domain example.org --host localhost
		waxwing pki export pki issuer.pem --passphrase-file passphrase
		waxwing cert issue c --pki pki -o c
		waxwing cert issue n1 --role broker --dns localhost --pki pki -o n1`)
	w.write("policy.yaml", `bindings: [{identity: "spiffe://example.org/client/*", allow: [
  {verbs: [admin, observe, backup]}, {verbs: [issue], identities: ["spiffe://example.org/client/*"]}]}]`)
	w.write("waxwing.yaml", `{node: {id: n1, data_dir: node}, trust_domain: example.org, policy: {file: policy.yaml},
  tls: {cert: n1/n1.crt, key: n1/n1.key, ca: n1/roots.crt}, issuer: {file: issuer.pem, passphrase_file: passphrase}}`)
	return w
}

func TestPEMTextInTheEnvironment(t *testing.T) {
	suite.Need(t, suite.Check)
	w := withOwnCA(t)
	w.serve()
	w.step(`export WAXWING_CERT="$(cat c/c.crt)" WAXWING_KEY="$(cat c/c.key)" WAXWING_CA="$(cat c/roots.crt)"
		waxwing whoami && waxwing handshake && waxwing audit verify node`)

	t.Setenv("WAXWING_CONFIG_DIR", t.TempDir())
	t.Setenv("WAXWING_SERVER", w.broker.Ready.Client)
	t.Setenv("WAXWING_CERT", w.path("c/c.crt"))
	t.Setenv("WAXWING_KEY", w.step("cat c/c.key"))
	t.Setenv("WAXWING_CA", w.step("cat c/roots.crt"))

	options, err := client.OptionsFromEnv()
	if err == nil {
		_, err = processtest.TryDial(t, options)
	}
	if err != nil {
		t.Error(err)
	}
}
