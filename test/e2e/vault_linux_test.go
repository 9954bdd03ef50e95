package e2e

import (
	"flag"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/client/admin"
)

var vaultProgram = flag.String("vault", "", "the `program` of HashiCorp Vault, for TestVaultPage; see make vault")

const vaultPage = "docs/operations/vault.md"

// vaultSite has the hosts of the page, and a Vault on the admin's machine.
type vaultSite struct {
	*machines
	service  *machine
	vaultPID string
}

// TestVaultPage follows the page while the service publishes. It only shortens the first certificates of the hosts.
func TestVaultPage(t *testing.T) {
	if *vaultProgram == "" {
		t.Skip("`make vault` runs it")
	}

	s := &vaultSite{machines: newMachines(t, 4)}
	s.service = s.hosts[3]
	s.startVault()
	s.saveFiles()

	for _, heading := range []string{"Create the CA", "Give each host a certificate", "Start the nodes", "Publish"} {
		s.follow(vaultPage, heading)
	}

	s.service.sh(`(seq 1000000 | runuser -u orders -- waxwing pub orders --lines --rate 10 --timeout 2m \
		-s n1.example.org,n2.example.org,n3.example.org --ca /etc/waxwing/roots.crt \
		--cert /var/lib/vault-agent/tls.pem --key /var/lib/vault-agent/tls.pem) >>/run/log 2>&1 &`)
	s.wantTraffic()
	s.awaitWarning("")

	s.revokeStolen()

	steps := sectionOf(t, vaultPage, "Replace the intermediate")
	if len(steps) != 6 {
		t.Fatalf("the page replaces the intermediate in %d steps, want 6", len(steps))
	}

	s.replaceIntermediate(steps[:3])
	s.removeFirstIssuer(steps[3], steps[4])
	s.stopVault()
	s.dropFirstList(steps[5])
}

func (s *vaultSite) startVault() {
	s.names.Store("vault.example.org", []netip.Addr{netip.MustParseAddr("10.7.0.250")})
	for _, m := range append(s.hosts, s.admin) {
		// Users other than root may be unable to reach the program's own folder.
		m.sh("touch /usr/local/bin/vault; mount --bind " + *vaultProgram + " /usr/local/bin/vault")
	}
	for _, host := range s.hosts {
		host.sh("apt-get install -y ./waxwing_*.deb; mkdir -p /etc/systemd/system")
	}
	s.service.sh("useradd --system orders")

	s.operate("export VAULT_ADDR=http://vault.example.org:8200 VAULT_TOKEN=root")
	s.vaultPID = s.admin.sh("vault server -dev -dev-root-token-id=root -dev-listen-address=0.0.0.0:8200 " +
		">/run/vault.log 2>&1 & echo $!")
	s.admin.await("vault secrets list")
}

func (s *vaultSite) saveFiles() {
	for file, text := range map[string]string{"agent.hcl": "auto_auth", "vault-agent.service": "[Service]",
		"add-host.sh": "set -e", "waxwing.yaml": "crl_urls", "policy.yaml": "bindings:"} {
		content := strings.Replace(blockWith(s.t, vaultPage, text).text, "ttl=720h", "ttl=2m", 1)
		s.check(os.WriteFile(s.path(file), []byte(content), 0o644))
	}
}

// wantTraffic waits for a further record of the service, and checks that none is missing or repeated.
func (s *vaultSite) wantTraffic() {
	s.t.Helper()
	s.admin.await("waxwing sub orders -n 1 --wait 10s")

	bodies := strings.Fields(s.admin.await("waxwing sub orders --from earliest --stop-at-end -o raw"))
	for i, body := range bodies[1:] { // The first record is the page's own.
		if body != fmt.Sprint(i+1) {
			s.t.Fatalf("record %d is %s", i+1, body)
		}
	}
}

// awaitWarning waits until all nodes report a problem of their lists with a text, or none at all.
func (s *vaultSite) awaitWarning(text string) {
	s.t.Helper()
	s.status("the problem "+text, func(c *admin.ClusterInfo) bool {
		for _, m := range c.Members {
			problems := strings.Join(m.CRLProblems, "\n")
			if m.Error != "" || !strings.Contains(problems, text) || text == "" && problems != "" {
				return false
			}
		}
		return true
	})
}

const asThief = "waxwing --cert stolen.pem --key stolen.pem "

// wantRefused checks each node, because each fetches the lists for itself.
func (s *vaultSite) wantRefused(run func(string) string) {
	s.t.Helper()
	for _, host := range s.hosts[:3] {
		run(asThief + "whoami --discovery off -s " + host.name + " 2>&1 | grep 'revocation list of its issuer'")
	}
}

func (s *vaultSite) revokeStolen() {
	s.admin.sh(`umask 077
		vault write -field=certificate pki/issue/admin uri_sans=spiffe://example.org/client/admin format=pem_bundle \
			>stolen.pem`)

	// Some clients send no intermediate.
	s.admin.sh("openssl x509 -in stolen.pem >leaf.crt; waxwing whoami --cert leaf.crt --key stolen.pem")

	s.admin.sh("(" + asThief + "sub orders >/run/stolen 2>&1 || echo ended >>/run/stolen) >/dev/null 2>&1 &")
	s.admin.await("test -s /run/stolen")

	s.follow(vaultPage, "Revoke a certificate")
	s.admin.await("grep ^ended /run/stolen && grep revoked /run/stolen")
	s.wantRefused(s.admin.await)
	s.wantTraffic()
}

// replaceIntermediate also waits for the renewals of all hosts.
func (s *vaultSite) replaceIntermediate(steps []string) {
	s.admin.sh("openssl x509 -in admin.pem >admin-leaf.crt")
	s.admin.sh("for role in node-1 node-2 node-3 orders; do vault patch pki/roles/$role ttl=720h; done")
	for _, step := range steps {
		s.operate(step)
	}

	s.service.await("waxwing cert inspect /var/lib/vault-agent/tls.pem | grep 'Issuing 2'")
	s.status("the renewals", func(c *admin.ClusterInfo) bool {
		for _, m := range c.Members {
			if !strings.Contains(m.CertIssuer, "Issuing 2") {
				return false
			}
		}
		return true
	})
	s.awaitWarning("")
	s.wantTraffic()

	// The nodes now have the first intermediate only as the signer of its list.
	s.admin.sh("waxwing whoami --cert admin-leaf.crt --key admin.pem")
}

// removeFirstIssuer does so too early, and deletes the issuer before its URL, so that both warnings appear.
func (s *vaultSite) removeFirstIssuer(removeURL, deleteIssuer string) {
	s.operate(deleteIssuer)
	s.awaitWarning("issuer/first")
	s.wantRefused(s.admin.sh)

	s.operate(removeURL)
	s.awaitWarning("certificates of CN=Example Issuing 1 are still valid, but no source offers their list")
	s.wantRefused(s.admin.sh)
}

// stopVault lets Vault hang, and restarts each node meanwhile.
func (s *vaultSite) stopVault() {
	s.admin.sh("kill -STOP " + s.vaultPID)
	for _, host := range s.hosts[:3] {
		host.sh("systemctl restart waxwing")
		s.admin.await("waxwing cluster status --check")
	}

	s.wantRefused(s.admin.sh)
	s.wantTraffic()
	s.awaitWarning("issuer/second")
	s.find("warning: node node-1: revocations cannot arrive", s.admin.sh("waxwing cluster status 2>&1"))
}

// dropFirstList also comes too early, so the stolen certificate shows that the list is gone.
func (s *vaultSite) dropFirstList(step string) {
	s.operate(step)
	for _, host := range s.hosts[:3] {
		s.admin.await(asThief + "whoami --discovery off -s " + host.name)
	}

	s.wantTraffic()
}
