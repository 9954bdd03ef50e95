package e2e

import (
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const changeRootPage = "docs/runbooks/change-root.md"

// newSingleHost returns the machines of a parallel test with one host, which has the package.
func newSingleHost(t *testing.T) (*machines, *machine) {
	suite.Need(t, suite.Full)
	t.Parallel()

	s := newMachines(t, 1)
	s.hosts[0].sh("apt-get install -y ./waxwing_*.deb")
	return s, s.hosts[0]
}

// restartWith copies a folder to the host's /etc/waxwing, and waits until its node serves with that.
func (m *machine) restartWith(folder string) {
	m.t.Helper()
	m.sh("cp -r " + folder + "/* /etc/waxwing; chown -R waxwing: /etc/waxwing/tls; systemctl restart waxwing")
	m.await(isReady)
}

// wantRestartUnder restarts the node, and asks it with only the roots of a CA's folder.
func (m *machine) wantRestartUnder(pki string) {
	m.t.Helper()
	m.sh("systemctl restart waxwing")
	m.admin.await("waxwing cluster status --check --ca " + pki + "/roots.crt")
}

// TestSingleHostChangesItsRoot has a node without cluster.join, whose address is not in the list of members.
func TestSingleHostChangesItsRoot(t *testing.T) {
	s, host := newSingleHost(t)
	s.operate("waxwing cluster init cluster --trust-domain example.org n1.example.org")
	s.operate("export WAXWING_CONFIG_DIR=$PWD/cluster/admin")
	host.restartWith("cluster/hosts/n1.example.org")

	s.follow(changeRootPage, "")
	host.wantRestartUnder("cluster/pki")

	for range 2 {
		out := s.operate("rm -r cluster/hosts; waxwing cluster add-host cluster n2.example.org")
		s.find(`"node-1@n1.example.org:7421", "node-2@n2.example.org:7421"`, out)
	}
}

const nodeByHand = `waxwing pki init pki --trust-domain example.org
waxwing cert issue admin --pki pki -o admin
waxwing context add admin -s n1.example.org --cert admin/admin.crt --key admin/admin.key --ca admin/roots.crt
mkdir etc
waxwing cert issue n1 --pki pki -o etc/tls --role broker --dns n1.example.org
waxwing pki export pki etc/tls/issuer.pem --passphrase-file etc/tls/passphrase
cat >etc/policy.yaml <<END
bindings: [{identity: "spiffe://example.org/client/admin", allow: [{verbs: [admin, observe]}]}]
END
cat >etc/waxwing.yaml <<END
node: {id: n1, data_dir: /var/lib/waxwing}
trust_domain: example.org
tls: {cert: /etc/waxwing/tls/n1.crt, key: /etc/waxwing/tls/n1.key, ca: /etc/waxwing/tls/roots.crt}
issuer: {file: /etc/waxwing/tls/issuer.pem, passphrase_file: /etc/waxwing/tls/passphrase}
policy: {file: /etc/waxwing/policy.yaml}
END`

// TestChangeRootWithoutClusterInit does what the last section of the runbook says.
func TestChangeRootWithoutClusterInit(t *testing.T) {
	s, host := newSingleHost(t)
	s.operate("export WAXWING_CONFIG_DIR=$PWD/admin")
	s.operate(nodeByHand)
	host.restartWith("etc")

	s.follow(changeRootPage, "Step 1, create the new CA", "cluster/pki", "pki")

	s.operate("waxwing pki export pki issuer.pem --passphrase-file etc/tls/passphrase")
	host.sh("cat pki/roots.crt >>/etc/waxwing/tls/roots.crt; cp issuer.pem /etc/waxwing/tls; systemctl reload waxwing")
	host.awaitLog("the issuing CA has changed")
	s.operate("waxwing cert renew")

	s.follow(changeRootPage, "Step 3, wait for clients to switch", "cluster/pki", "pki")
	s.follow(changeRootPage, "Step 4, retire the old CA", "cluster/pki", "pki")
	host.wantRestartUnder("pki")
}
