package tlslibraries

import (
	"context"
	"flag"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

var enabled = flag.Bool("tls", false, "run the test, which needs the packages of `make packages` and npm's registry")

// libraries have a script that asks the broker who the caller is. It finds trusted.crt, me.crt, me.key and me.p12.
var libraries = []struct {
	name, script  string
	unknownRoot   string // a part of its error for a root that it does not trust
	uriConstraint string // the same for a name constraint on URIs; "" if it accepts that
}{
	{name: "rustls", unknownRoot: "UnknownIssuer", uriConstraint: "NameConstraintViolation", script: `
		"$TOOLS"/node_modules/@deno/*/deno run --no-config --allow-read --allow-net "$TOOLS/deno.js" "$URL"`},
	{name: "OpenSSL", unknownRoot: "unable to get local issuer", script: `
		verify=-verify_ip
		if [ "$HOST" = localhost ]; then verify=-verify_hostname; fi
		printf "$REQUEST" | openssl s_client -quiet -connect "$HOST:$PORT" -alpn http/1.1 -verify_return_error \
			-x509_strict $verify "$HOST" -CAfile trusted.crt -cert me.crt -cert_chain me.crt -key me.key`},
	{name: "GnuTLS", unknownRoot: "issuer is unknown", script: `
		# The input stays open, because at its end gnutls-cli closes its side, which cancels the request.
		mkfifo input
		exec 3<>input
		printf "$REQUEST" >&3
		gnutls-cli --port "$PORT" --alpn http/1.1 --x509cafile trusted.crt \
			--x509certfile me.crt --x509keyfile me.key "$HOST" <&3`},
	{name: "Java", unknownRoot: "PKIX path building failed", script: `
		keytool -importcert -noprompt -file trusted.crt -keystore trusted.p12 -storepass secret
		java -Djavax.net.ssl.trustStore=trusted.p12 -Djavax.net.ssl.trustStorePassword=secret \
			-Djavax.net.ssl.keyStore=me.p12 -Djavax.net.ssl.keyStorePassword=secret -cp "$TOOLS" Get "$URL"`},
	{name: "Node", unknownRoot: "unable to get local issuer", script: `node "$TOOLS/node.mjs" "$URL"`},
	{name: "Chromium", unknownRoot: "ERR_CERT_AUTHORITY_INVALID", uriConstraint: "ERR_CERT_INVALID", script: `
		mkdir -p .pki/nssdb profile/Default
		certutil -d sql:.pki/nssdb -N --empty-password
		certutil -d sql:.pki/nssdb -A -t C,, -n root -i trusted.crt
		pk12util -d sql:.pki/nssdb -i me.p12 -W secret

		# Without this preference, Chromium waits for a person to choose the client's certificate.
		echo '{"profile": {"content_settings": {"exceptions":
			{"auto_select_certificate": {"*,*": {"setting": {"filters": [{}]}}}}}}}' > profile/Default/Preferences
		chromium --headless --no-sandbox --disable-gpu --user-data-dir=profile --dump-dom "$URL"`},
}

func TestEveryLibraryAcceptsOurCertificates(t *testing.T) {
	if !*enabled {
		t.Skip("`make tls` runs it")
	}

	binary := processtest.Build(t)
	tools := shell{dir: t.TempDir(), env: os.Environ()}
	if err := os.CopyFS(tools.dir, os.DirFS("testdata")); err != nil {
		t.Fatal(err)
	}
	tools.must(t, "npm ci --ignore-scripts --no-audit --prefer-offline; javac Get.java")

	for _, c := range []struct {
		name, host string
		flags      string // of pki init
		then       string // a script that runs after the client has got the root
	}{
		{name: "default", host: "localhost"},
		{name: "only an address", host: "127.0.0.1", flags: "--host 127.0.0.1"},
		{name: "added host during a change of the root", host: "localhost", flags: "--host n1.example.org",
			then: `"$WAXWING" pki rotate pki --root; "$WAXWING" pki add-host pki localhost`},

		// These controls show that each script verifies the broker, and that the constraint is what gets refused.
		{name: "unknown root", host: "localhost",
			then: `"$WAXWING" pki init other --trust-domain test.example; cp other/roots.crt trusted.crt`},
		{name: "URI constraint", host: "localhost", flags: "--uri-constraint"},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			sh := shell{dir, []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir, "WAXWING=" + binary,
				"TOOLS=" + tools.dir, "HOST=" + c.host, "DENO_NO_UPDATE_CHECK=1"}}
			sh.must(t, `"$WAXWING" pki init pki --trust-domain test.example `+c.flags)
			sh.must(t, "cp pki/roots.crt trusted.crt\n"+c.then)
			sh.startBroker(t, binary, c.host)

			for _, library := range libraries {
				t.Run(library.name, func(t *testing.T) {
					refusal := map[string]string{"unknown root": library.unknownRoot,
						"URI constraint": library.uriConstraint}[c.name]

					out, err := sh.run(t, library.script)
					answered := strings.Contains(out, `"spiffe://test.example/client/me"`)
					if answered != (refusal == "") || !strings.Contains(out, refusal) {
						t.Errorf("answered: %v, want the refusal %q; exit: %v\n%s", answered, refusal, err, out)
					}
				})
			}
		})
	}
}

// shell runs scripts in a folder.
type shell struct {
	dir string
	env []string
}

// startBroker issues the certificates, starts a broker, and tells later scripts how to reach it.
func (s *shell) startBroker(t *testing.T, binary, host string) {
	name := "--dns " + host
	if net.ParseIP(host) != nil {
		name = "--ip " + host
	}
	s.must(t, `"$WAXWING" cert issue n1 --pki pki --role broker `+name+`
		"$WAXWING" cert issue me --pki pki
		openssl pkcs12 -export -in me.crt -inkey me.key -out me.p12 -passout pass:secret`)

	broker := processtest.Start(t, processtest.Options{Binary: binary, HTTPS: true, Settings: map[string]string{
		"tls.cert": s.dir + "/n1.crt", "tls.key": s.dir + "/n1.key", "tls.ca": s.dir + "/pki/roots.crt"}})
	_, port, _ := net.SplitHostPort(broker.Process("n1").Ready.HTTPS)

	address := net.JoinHostPort(host, port)
	s.env = append(s.env, "PORT="+port, "URL=https://"+address+"/v1/whoami",
		`REQUEST=GET /v1/whoami HTTP/1.1\r\nHost: `+address+`\r\nConnection: close\r\n\r\n`)
}

func (s *shell) run(t *testing.T, script string) (string, error) {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()

	cmd := exec.CommandContext(ctx, "bash", "-ec", script)
	cmd.Dir = s.dir
	cmd.Env = s.env
	cmd.WaitDelay = 10 * time.Second

	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (s *shell) must(t *testing.T, script string) {
	t.Helper()
	out, err := s.run(t, script)
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
}
