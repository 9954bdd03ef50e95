package e2e

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const (
	clusterPage = "docs/operations/cluster.md"
	isReady     = "waxwing healthcheck -c /etc/waxwing/waxwing.yaml --page /readyz"
)

// startByPage runs the first part of the page on three of the machines. edit sees each command first.
func (m *machines) startByPage(edit func(string) string) {
	blocks := blocksOf(m.t, clusterPage)
	nodes := m.hosts[:3]
	onEach := 0
	for i, where := range [][]*machine{{m.admin}, nodes, {m.admin}, nodes} {
		for _, line := range blocks[i].script() {
			for _, machine := range where {
				machine.sh(edit(line))
			}
			onEach += len(where) / len(nodes)
		}
	}

	if onEach > 3 {
		m.t.Errorf("the page has %d commands for each host, want at most 3", onEach)
	}

	for _, machine := range nodes {
		machine.await(isReady)
	}

	for _, line := range blocks[4].script() {
		m.admin.sh(line)
		if strings.HasPrefix(line, "export ") {
			m.admin.prelude += line + "; "
		}
	}
}

// TestClusterPage follows the page on five machines. It only shortens the lifetimes of the certificates, and then
// outlives all of them.
func TestClusterPage(t *testing.T) {
	suite.Need(t, suite.Full)
	t.Parallel()
	s := newMachines(t, 4)
	s.startByPage(strings.NewReplacer("cluster init", "cluster init --ttl 45s --admin-ttl 45s").Replace)
	admin := s.admin
	service := s.hosts[3]
	blocks := blocksOf(t, clusterPage)
	if len(blocks) != 8 {
		t.Fatalf("the page has %d blocks, and this test knows 8", len(blocks))
	}
	admin.sh("rm -r cluster/hosts; mv cluster/pki offline; cat >>cluster/admin/policy.yaml <<E\n" + blocks[5].text + "E")
	token := ""
	for _, line := range blocks[6].script() {
		token = admin.sh(strings.Replace(line, "token create", "token create --cert-ttl 30s", 1))
	}
	service.sh(blocks[1].script()[0] + "; useradd --system --user-group orders")
	publish := ""
	for _, publish = range blocks[7].script() {
		service.sh(strings.Replace(publish, "TOKEN", token, 1))
	}

	// The leader of a new cluster records the advertised addresses up to a second after it is ready.
	for i := range 3 {
		admin.await(fmt.Sprintf("waxwing cluster members | grep -F n%d.example.org:7420", i+1))
	}

	// No command runs meanwhile, so the admin's certificate expires, and only the agent can renew the service's.
	files := map[*machine]string{service: "/var/lib/waxwing-orders/tls.crt"}
	for i, m := range s.hosts[:3] {
		files[m] = fmt.Sprintf("/etc/waxwing/tls/node-%d.crt", i+1)
	}
	admin.sh("cp -r cluster/admin copy")
	last := admin.expiry(s.path("cluster/admin/admin.crt"))
	for m, file := range files {
		if end := m.expiry(file); end.After(last) {
			last = end
		}
	}
	tick.Pause(t.Context(), time.Until(last)+time.Second)
	for m, file := range files {
		for tries := 0; !m.expiry(file).After(last); tries++ {
			if tries == 120 || !tick.Pause(t.Context(), time.Second) {
				t.Fatalf("%s was not renewed", file)
			}
		}
	}
	admin.await("waxwing cluster status")
	admin.sh("WAXWING_CONFIG_DIR=copy waxwing ui --quiet >/run/url 2>/run/log &")
	admin.await("test -s /run/url")
	service.await(publish)
	if got := admin.await("waxwing sub orders --from earliest -n 2"); strings.Count(got, "hello") != 2 {
		t.Errorf("the topic has %q, want hello twice", got)
	}
	s.hosts[0].sh("kill -9 $(cat /run/pid); systemctl enable --now waxwing") // with the renewed files
	s.hosts[0].await(isReady)
	admin.sh("waxwing cert renew --pki offline; waxwing whoami")
}

func (m *machine) expiry(file string) time.Time {
	m.t.Helper()
	chain, err := identity.ParseCertificates(file, m.file(file))
	m.check(err)
	return chain[0].NotAfter
}

// TestElectionWithoutDNS kills the leader while the DNS server is silent. The followers have been restarted, so that
// one has only accepted links from the other.
func TestElectionWithoutDNS(t *testing.T) {
	suite.Need(t, suite.Full)
	t.Parallel()
	s := newMachines(t, 3)
	s.startByPage(func(line string) string { return line })
	s.admin.sh("for i in 1 2 3; do echo 10.7.0.$i n$i.example.org; done >>/etc/hosts; waxwing topic create orders")
	s.admin.await("waxwing cluster transfer-leader node-1")
	for _, m := range s.hosts[1:] {
		m.sh("kill -9 $(cat /run/pid); systemctl enable --now waxwing")
		m.await(isReady)
	}

	status := s.admin.await("waxwing cluster status")
	leader := regexp.MustCompile(`node-(\d)\s+leader`).FindStringSubmatch(status)
	if leader == nil {
		t.Fatalf("no leader in\n%s", status)
	}

	s.dnsDown.Store(true)
	s.hosts[leader[1][0]-'1'].sh("kill -9 $(cat /run/pid)")
	began := time.Now()
	s.admin.await("waxwing pub orders hello --timeout 20s")
	t.Logf("a publish succeeded %v after the kill", time.Since(began))
}

// TestAllNodesMove gives a cluster of IPv4 and IPv6 hosts new addresses. One node gets the old address of another, and
// nothing answers at the other old ones.
func TestAllNodesMove(t *testing.T) {
	suite.Need(t, suite.Full)
	t.Parallel()
	s := newMachines(t, 3)
	s.startByPage(strings.NewReplacer("n1.example.org", "10.7.0.1", "n2.example.org", "fd07::2", "n3.example.org",
		"10.7.0.3").Replace)
	s.admin.sh("waxwing topic create orders")
	s.admin.await("waxwing pub orders before -s '[fd07::2]'") // A follower learns of the topic a moment later.
	for i, m := range s.hosts {
		m.sh("kill -9 $(cat /run/pid); " + addresses([]int{3, 12, 13}[i]))
	}

	for _, m := range s.hosts {
		m.sh(`sed -i 's/@10.7.0.3:/@10.7.0.13:/; s/@10.7.0.1:/@10.7.0.3:/; s/@.fd07::2]/@[fd07::12]/' \
			/etc/waxwing/waxwing.yaml; systemctl enable --now waxwing`)
	}

	for _, m := range s.hosts {
		m.await(isReady)
	}

	s.admin.prelude += "export WAXWING_SERVER=10.7.0.13 WAXWING_SERVER_NAME=10.7.0.3; "
	s.admin.await("waxwing pub orders after")
	if got := s.admin.sh("waxwing sub orders --from earliest -n 2 -o raw"); !regexp.MustCompile(
		`before\s*after`).MatchString(got) {
		t.Errorf("the topic has %q", got)
	}
	if _, err := s.admin.try("waxwing cluster join node-3@10.7.0.13:7421 && waxwing cluster join node-1@10.7.0.3:7421 " +
		"&& waxwing cluster join 'node-2@[fd07::12]:7421'"); err != nil {
		t.Errorf("the new addresses cannot be recorded: %v", err)
	}
}
