package e2e

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// withCompanyCA runs the openssl commands of docs/operations/certificates.md for a node, and then more in the same
// shell.
func withCompanyCA(t *testing.T, node, more string) *pageCommands {
	t.Helper()
	if _, err := exec.LookPath("openssl"); err != nil {
		t.Skip("openssl is not installed")
	}
	w := newPageCommands(t)
	script := strings.Join(blockWith(t, "docs/operations/certificates.md", "openssl req").script(), "\n")
	w.step("set -e; umask 077\n" + strings.ReplaceAll(script, "n1", node) + "\n" + more)
	return w
}

// TestCompanyCAPublishers checks that a record carries the identity that the rules of docs/operations/certificates.md
// give its publisher.
func TestCompanyCAPublishers(t *testing.T) {
	suite.Need(t, suite.Full)
	for name, c := range map[string]struct{ file, identity string }{
		"DNS names only":   {"orders", "dns:orders.services.example.com"},
		"common name only": {"billing", "cn:billing"},
	} {
		t.Run(name, func(t *testing.T) {
			w := withCompanyCA(t, "n1", "")
			w.write("waxwing.yaml", w.filled(blockWith(t, "docs/operations/certificates.md", "trust_domain:").text))
			w.write("policy.yaml", "auto_create: [{topics: orders}]\nbindings: [{identity: '"+c.identity+
				"', allow: [{verbs: [publish, subscribe], topics: [orders]}, {verbs: [admin]}]}]\n")
			w.step("waxwing config check waxwing.yaml")
			w.serve()

			files := " --cert " + c.file + ".crt --key " + c.file + ".key --ca root.crt"
			w.step("waxwing pub orders hello" + files)
			out := w.step("waxwing sub orders --from earliest --stop-at-end" + files)
			if !strings.Contains(out, "hello") || !strings.Contains(out, c.identity) {
				t.Errorf("sub does not show the record of %s: %s", c.identity, out)
			}
		})
	}
}

// TestCommonNameBroker: neither the broker's certificate nor the client's has anything but a common name.
func TestCommonNameBroker(t *testing.T) {
	suite.Need(t, suite.Full)
	const page = "docs/operations/certificates.md"
	w := withCompanyCA(t, "n1", `openssl req $issue -subj /CN=n1.brokers.example.com \
		-addext extendedKeyUsage=serverAuth,clientAuth -keyout n1.key -out n1.crt; cat issuing.crt >> n1.crt`)
	w.write("waxwing.yaml", strings.Replace(w.filled(blockWith(t, page, "trust_domain:").text), "dns", "cn", 1))
	w.write("policy.yaml", blockWith(t, page, "bindings:").text)
	w.step("waxwing config check waxwing.yaml")
	w.serve()
	w.step("waxwing healthcheck -c waxwing.yaml --listen-https " + w.broker.Ready.HTTPS)
	const files = " --cert billing.crt --key billing.key --ca root.crt"
	w.step("waxwing whoami" + files + " 2>&1 | grep cn:n1.brokers.example.com") // the error names the server name
	for _, command := range []string{"whoami", "doctor", "handshake"} {
		w.step("waxwing " + command + files + " --server-name 'cn:*.brokers.example.com'")
	}
}

// certificateSources makes, for each tool of docs/operations/certificates.md that Debian 12 does not package, files
// with the key type, encoding, names and layout that the tool's documentation describes.
var certificateSources = []struct{ name, identity, script string }{
	{"Vault", "dns:vault.services.example.com", `
		openssl genrsa -traditional -out tls.key 2048
		sign -subj /CN=vault.services.example.com -addext subjectAltName=DNS:vault.services.example.com \
			-addext keyUsage=critical,digitalSignature,keyEncipherment,keyAgreement -addext extendedKeyUsage=clientAuth
		printf %s "$(cat tls.crt ../root.crt)" > chain; mv chain tls.crt # ca_chain has the root, and no last newline`},
	{"cert-manager", "dns:pod.services.example.com", `
		openssl genrsa -traditional -out tls.key 2048
		sign -subj / -addext subjectAltName=critical,DNS:pod.services.example.com -addext extendedKeyUsage=clientAuth
		chmod 0440 tls.*; mkdir ..2026; mv tls.* ..2026; ln -s ..2026 ..data; ln -s ..data/tls.* .`},
	{"step-ca", "dns:step.services.example.com", `
		openssl ecparam -name prime256v1 -genkey -noout -out tls.key
		sign -subj /CN=step.services.example.com -addext subjectAltName=DNS:step.services.example.com \
			-addext keyUsage=critical,digitalSignature -addext extendedKeyUsage=serverAuth,clientAuth`},
	{"AD CS", "cn:svc-orders", `
		openssl genrsa -out tls.key 2048
		sign -subj "/DC=com/DC=example/CN=Users/CN=svc-orders" -addext extendedKeyUsage=clientAuth,msEFS \
			-addext "subjectAltName=otherName:msUPN;UTF8:svc-orders@example.com,URI:tag:microsoft.com:sid:S-1-5-21" \
			-addext keyUsage=critical,digitalSignature,keyEncipherment
		openssl pkcs12 -export -in tls.crt -inkey tls.key -passout pass:x -out tls.pfx
		unpack() { openssl pkcs12 -in tls.pfx -passin pass:x -nodes $1 | awk '{printf "%s\r\n", $0}'; }
		unpack -nokeys > tls.crt; unpack -nocerts > tls.key`},
	{"Notepad and cat", "dns:notepad.services.example.com", `
		openssl ecparam -name prime256v1 -genkey -noout -out key
		printf '\357\273\277%s' "$(cat key)" > tls.key; mv key tls.key.plain
		openssl req -config /dev/null -x509 -days 1 -key tls.key.plain -CA ../issuing.crt -CAkey ../issuing.key -subj / \
			-addext subjectAltName=critical,DNS:notepad.services.example.com -addext extendedKeyUsage=clientAuth > leaf
		printf '\357\273\277%s' "$(cat leaf)" "$(cat ../issuing.crt)" > tls.crt`},
	{"SPIRE", "spiffe://example.com/client/workload", `
		openssl genpkey -algorithm ec -pkeyopt ec_paramgen_curve:P-256 -out tls.key
		sign -subj /C=US/O=SPIRE -addext subjectAltName=URI:spiffe://example.com/client/workload \
			-addext keyUsage=critical,digitalSignature,keyEncipherment,keyAgreement \
			-addext extendedKeyUsage=serverAuth,clientAuth -addext basicConstraints=critical,CA:FALSE`},
}

// TestCertificateSources publishes with a certificate of each source to a broker with the configuration of the page.
func TestCertificateSources(t *testing.T) {
	suite.Need(t, suite.Full)
	var script, policy strings.Builder
	script.WriteString(`sign() {
		openssl req -config /dev/null -x509 -days 1 -key tls.key -CA ../issuing.crt -CAkey ../issuing.key "$@" > tls.crt
		cat ../issuing.crt >> tls.crt
	}`)

	policy.WriteString("auto_create: [{topics: orders}]\nbindings:\n")
	for _, s := range certificateSources {
		script.WriteString("\nmkdir '" + s.name + "'; cd '" + s.name + "'" + s.script + "\ncd ..")
		policy.WriteString("  - {identity: '" + s.identity + "', allow: [{verbs: [publish], topics: [orders]}]}\n")
	}

	w := withCompanyCA(t, "n1", script.String())
	config := w.filled(blockWith(t, "docs/operations/certificates.md", "trust_domain:").text)
	w.write("waxwing.yaml", strings.Replace(config, `cn, match: "*"`, `cn, match: svc-orders`, 1)) // see AD CS there
	w.write("policy.yaml", policy.String())
	w.serve()
	for _, s := range certificateSources {
		w.step("waxwing pub orders hello --ca root.crt --cert '" + s.name + "/tls.crt' --key '" + s.name + "/tls.key'")
	}
}

// Strimzi's certificates of clients have no extended key usage.
func TestClientWithoutUsage(t *testing.T) {
	suite.Need(t, suite.Full)
	w := withCompanyCA(t, "n1", `openssl req $issue -subj /CN=billing -keyout billing.key -out billing.crt
		cat issuing.crt >> billing.crt`)
	config := w.filled(blockWith(t, "docs/operations/certificates.md", "trust_domain:").text)
	w.write("waxwing.yaml", config)
	w.write("policy.yaml", blockWith(t, "docs/operations/certificates.md", "bindings:").text)
	w.step("waxwing cert inspect billing.crt -c waxwing.yaml | grep 'set tls.client_usage: optional'")
	w.write("waxwing.yaml", strings.Replace(config, "tls: {", "tls: {client_usage: optional, ", 1))
	w.serve()
	w.step("waxwing whoami --cert billing.crt --key billing.key --ca root.crt | grep cn:billing")
}

func TestServerCertificateOfAnotherCA(t *testing.T) {
	suite.Need(t, suite.Full)
	w := withCompanyCA(t, "n1", `
		openssl req $issue -subj /CN=n1 -addext subjectAltName=DNS:n1.brokers.example.com \
			-addext extendedKeyUsage=clientAuth -keyout n1.key -out n1.crt
		cat issuing.crt >> n1.crt
		openssl req $new $ca -subj /CN=Public -keyout public-ca.key -out public-ca.crt
		openssl req $new -CA public-ca.crt -CAkey public-ca.key -subj /CN=localhost -addext subjectAltName=DNS:localhost \
			-addext extendedKeyUsage=serverAuth -keyout public.key -out public.crt`)

	config := w.filled(blockWith(t, "docs/operations/certificates.md", "trust_domain:").text)
	const server = "tls: {server_cert: public.crt, server_key: public.key, "
	w.write("waxwing.yaml", strings.Replace(config, "tls: {", server, 1))
	w.write("policy.yaml", blockWith(t, "docs/operations/certificates.md", "bindings:").text)
	w.serve()
	w.step("waxwing pub orders.eu hello --cert orders.crt --key orders.key --ca public-ca.crt")
	w.step("waxwing healthcheck -c waxwing.yaml --listen-https " + w.broker.Ready.HTTPS)
}

// The command in each error must give a file that works.
func TestOtherFormatsNameTheirConversion(t *testing.T) {
	suite.Need(t, suite.Full)
	w := withCompanyCA(t, "n1", `
		openssl x509 -in orders.crt -outform DER -out DER
		openssl crl2pkcs7 -nocrl -certfile orders.crt -out P7B
		openssl crl2pkcs7 -nocrl -certfile orders.crt -outform DER -out P7B-DER
		sed s/PKCS7/CERTIFICATE/ P7B > P7B-WINDOWS
		openssl pkcs12 -export -in orders.crt -inkey orders.key -passout pass: -out PFX
		openssl x509 -in orders.crt -addtrust clientAuth -out TRUSTED
		iconv -t UTF-16 orders.crt > UTF
		openssl pkey -in orders.key -outform DER -out KEY`)

	const convert = ` 2>&1 | sed -n 's/.*to convert it, run: //p' | sed 's/openssl pkcs12/& -passin pass:/' | sh`
	for _, file := range []string{"DER", "P7B", "P7B-DER", "P7B-WINDOWS", "PFX", "TRUSTED", "UTF"} {
		w.step("rm -f NEW; waxwing cert inspect " + file + convert + "; waxwing cert inspect NEW | grep orders.services")
	}

	for _, file := range []string{"KEY", "PFX"} {
		w.step("rm -f NEW; waxwing whoami -s localhost:1 --ca root.crt --cert orders.crt --key " + file + convert +
			"; grep 'BEGIN PRIVATE KEY' NEW")
	}
}
