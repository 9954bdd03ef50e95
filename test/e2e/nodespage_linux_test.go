package e2e

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const nodesPage = "docs/runbooks/nodes.md"

// awaitRenewal waits until a node has another certificate than at the call.
func (m *machines) awaitRenewal(id string) {
	m.t.Helper()
	first := ""
	m.status("a renewal of "+id, func(c *admin.ClusterInfo) bool {
		for _, member := range c.Members {
			if member.ID == id && member.Error == "" {
				first = cmp.Or(first, member.CertSerial)
				return member.CertSerial != first
			}
		}
		return false
	})
}

// TestNodesPage grows a single host, and then removes it. The standby joins first, so it is renewed by a node whose CA
// lacks its name, and later by nodes that its configuration does not list.
func TestNodesPage(t *testing.T) {
	suite.Need(t, suite.Full)
	t.Parallel()
	s := newMachines(t, 6)
	for _, host := range s.hosts {
		host.sh("apt-get install -y ./waxwing_*.deb")
	}

	addVoter := sectionOf(t, nodesPage, "Add a voter")
	if len(addVoter) > 5 {
		t.Errorf("a new voter takes %d commands, want at most 5", len(addVoter))
	}
	start := func(host *machine) {
		for _, line := range addVoter[1:4] {
			s.operate(strings.ReplaceAll(line, "n4.example.org", host.name))
		}
		host.await(isReady)
	}

	s.point("mq.example.org", s.hosts[2])
	s.operate("waxwing cluster init cluster --trust-domain example.org n1.example.org --shared-name mq.example.org")
	s.operate("export WAXWING_CONFIG_DIR=$PWD/cluster/admin")
	start(s.hosts[0])
	s.operate("rm -r cluster/hosts; waxwing topic create orders; waxwing pub orders first")

	s.hosts[0].sh(`echo 'listen: {kafka: ":9093"}' >>/etc/waxwing/waxwing.yaml`)
	s.follow(nodesPage, "Grow a single node")
	s.hosts[0].await(isReady)
	s.follow(nodesPage, "Add a standby", "add-host", "add-host --id far --ttl 24s", "node-5", "far")
	s.awaitRenewal("far")

	for i := 2; i <= 3; i++ {
		s.follow(nodesPage, "Add a voter", "n4", fmt.Sprint("n", i), "node-4", fmt.Sprint("node-", i))
	}

	s.operate("rm -r cluster/hosts")
	s.hosts[1].kill()
	s.hosts[1].sh("rm -r /etc/waxwing/tls /var/lib/waxwing")
	s.admin.await("waxwing cluster transfer-leader node-1")
	s.follow(nodesPage, "Replace a node")
	s.follow(nodesPage, "Inspect the cluster")
	s.follow(nodesPage, "Remove a node")
	s.awaitRenewal("far")

	s.operate("export WAXWING_SERVER=mq.example.org WAXWING_DISCOVERY=off")
	s.operate("waxwing doctor --kafka n2.example.org:9093") // The replaced host has the port of the first one.
	s.enrol("orders")
	s.find("first", s.admin.await("waxwing sub orders --from earliest -n 1"))

	// An issuer file without its passphrase is reported until the rest has been copied.
	s.operate("waxwing cluster update-hosts cluster; test $(ls cluster/update/n5.example.org) = roots.crt")
	update := "scp -r cluster/update/n2.example.org/%s root@n2.example.org:/etc/waxwing/tls; " +
		"ssh root@n2.example.org systemctl reload waxwing"
	s.operate(fmt.Sprintf(update, "issuer.pem"))
	s.admin.await("waxwing cluster status | grep 'reload failed.*passphrase'")
	s.operate(fmt.Sprintf(update, "*"))
	s.admin.await("waxwing cluster status --check")

	s.find("still has the issuing key", s.operate("waxwing cluster join node-2@n2.example.org:7421 --standby --wait"))

	// A node says at once that nothing will renew its certificate.
	alone := s.hosts[5]
	status := "waxwing cluster status -s n6.example.org"
	s.follow(nodesPage, "Prepare a host without a running cluster")
	start(alone)
	alone.sh("chmod a-w /etc/waxwing/tls; systemctl reload waxwing")
	s.admin.await(status + " | grep 'nothing renews.*writable'")
	alone.sh("sed -i '/^issuer:/,$d' /etc/waxwing/waxwing.yaml; systemctl restart waxwing")
	alone.awaitLog("nothing renews")
	s.admin.await(status + " | grep 'nothing renews.*issuer.nodes'")
	alone.sh("echo 'tls.renewal: external' >>/etc/waxwing/waxwing.yaml; systemctl restart waxwing")
	s.admin.await(status + " --check")
}
