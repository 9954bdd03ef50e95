package e2e

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/wallclock"
)

// clockSite is the cluster of `cluster init`, in which each machine has a clock of its own.
type clockSite struct {
	*machines
	all       []*machine // the hosts and the admin's
	clocks    map[*machine]*wallclock.Clock
	published int
}

// TestClocksPage sets clocks wrong in several ways. The certificates of the nodes last 30 days, and are due after 20.
func TestClocksPage(t *testing.T) {
	suite.Need(t, suite.Full)
	t.Parallel()

	s := &clockSite{machines: newMachines(t, 3), clocks: map[*machine]*wallclock.Clock{}}
	s.all = append([]*machine{s.admin}, s.hosts...)
	for _, m := range s.all {
		s.clocks[m] = wallclock.New(t)
		m.sh("mv " + s.clocks[m].Program(s.program) + " /usr/local/bin/waxwing; chmod 755 /usr/local/bin/waxwing")
	}

	s.startByPage(func(line string) string { return line })
	s.admin.sh("rm -r cluster/pki; waxwing topic create orders --max-age 1h")
	s.publishAt(s.hosts...)

	s.oneIsAhead()
	s.oneBootsWrong()
	s.allBootAhead()
	s.allFollowIntoTheFuture()
	s.leaderIsBehind()
	s.allSleep()
	s.oneBootsBehindTwice()

	// An attempt that has timed out may have published its record, too. So the reader stops at a last one.
	s.admin.await("waxwing pub orders last")
	s.admin.sh("waxwing sub orders --from earliest >/run/records 2>&1 &")
	got := s.admin.await("grep -q last /run/records && cat /run/records")
	for i := range s.published {
		if !strings.Contains(got, fmt.Sprintf("record-%d.", i)) {
			t.Errorf("record %d is not in\n%s", i, got)
		}
	}
}

func (s *clockSite) oneIsAhead() {
	s.set(2*time.Hour, s.hosts[0])
	_, err := s.admin.try("waxwing cert renew -s n1.example.org --discovery off")
	s.find("cannot issue certificates", fmt.Sprint(err))
	s.admin.await("waxwing cert renew")
	s.publishAt(s.hosts...)

	s.follow("docs/runbooks/clocks.md", "Diagnose clock skew")
	s.repair()
}

func (s *clockSite) oneBootsWrong() {
	const day = 24 * time.Hour
	host := s.hosts[1]
	before := s.certificate(1)

	s.bootAt(25*day, host)
	host.awaitLog("cannot issue certificates")

	for _, ahead := range []time.Duration{400 * day, -400 * day} {
		s.bootAt(ahead, host)
		host.awaitLog("waits until its certificate is valid")
		_, err := host.try(isReady)
		s.find("waits until its certificate is valid", fmt.Sprint(err))
	}

	s.repair()
	s.awaitCertificate(1, before, true)

	// Now all certificates seem expired, so the node reaches nobody, and renews itself.
	s.bootAt(40*day, host)
	s.awaitCertificate(1, before, false)
	s.bootAt(0, host)
	s.awaitCertificate(1, before, true)
	s.publishAt(s.hosts...)
}

// allBootAhead also lets the admin get a certificate from the future. One node loses its previous certificate.
func (s *clockSite) allBootAhead() {
	const ahead = 25 * 24 * time.Hour
	before := [][]byte{s.certificate(0), s.certificate(1), s.certificate(2)}

	s.set(ahead, s.admin)
	s.bootAt(ahead, s.hosts...)
	for i := range s.hosts {
		s.awaitCertificate(i, before[i], false)
	}
	s.admin.await("waxwing cert renew")
	s.hosts[2].sh("rm /etc/waxwing/tls/node-3.key.previous")

	// A node that is still starting may renew its certificate, instead of going back to the previous one.
	s.publishAt(s.hosts...)
	s.hosts[0].await("grep -q serving /run/log")

	s.repair()
	s.awaitCertificate(0, before[0], true)
	s.follow("docs/runbooks/clocks.md", "Renew future-dated certificates")
}

// allFollowIntoTheFuture makes log time jump by more than the topic keeps its records.
func (s *clockSite) allFollowIntoTheFuture() {
	s.bootAt(2*time.Hour, s.hosts...)
	s.status("log time to jump", func(c *admin.ClusterInfo) bool {
		return voters(c) == 3 && c.Members[0].AheadMs < time.Hour.Milliseconds()
	})
	s.repair()
}

// leaderIsBehind lets the followers renew, so that their certificates have not begun by the leader's clock.
func (s *clockSite) leaderIsBehind() {
	const due = 20 * 24 * time.Hour
	before := [][]byte{s.certificate(0), s.certificate(1), s.certificate(2)}

	s.set(due-time.Hour, s.all...)
	s.admin.await("waxwing cluster transfer-leader node-1")

	s.set(due+time.Hour, s.admin, s.hosts[1], s.hosts[2])

	// The status is that of one node. The old leader refuses the others' certificates, and may never hear of the new one.
	s.admin.await(`waxwing cluster status -s n2.example.org --discovery off -o json | grep '"leader": "node-[23]"'`)
	s.publishAt(s.hosts[1:]...)

	s.set(due+time.Hour, s.hosts[0])
	for i := range s.hosts {
		s.awaitCertificate(i, before[i], false)
	}
	s.publishAt(s.hosts...)
}

// allSleep lets every certificate expire under running nodes, as when virtual machines are paused.
func (s *clockSite) allSleep() {
	s.set(75*24*time.Hour, s.all...)
	s.publishAt(s.hosts...)
}

// oneBootsBehindTwice makes a node sign itself two certificates that are too old for a renewal.
func (s *clockSite) oneBootsBehindTwice() {
	const day = 24 * time.Hour
	right := s.certificate(0)

	for _, ahead := range []time.Duration{12 * day, 10 * day} {
		before := s.certificate(0)
		s.bootAt(ahead, s.hosts[0])
		s.awaitCertificate(0, before, false)
	}

	s.bootAt(75*day, s.hosts[0])
	s.awaitCertificate(0, right, true)
	s.publishAt(s.hosts...)
}

func (s *clockSite) set(ahead time.Duration, machines ...*machine) {
	s.t.Logf("%s: setting %d clocks %v ahead", time.Now().Format(time.TimeOnly), len(machines), ahead)
	for _, m := range machines {
		s.clocks[m].Set(ahead)
	}
}

// bootAt restarts brokers with another time and an empty log file.
func (s *clockSite) bootAt(ahead time.Duration, hosts ...*machine) {
	for _, host := range hosts {
		host.kill()
	}

	s.set(ahead, hosts...)
	for _, host := range hosts {
		host.sh(": >/run/log; systemctl start waxwing")
	}
}

// repair follows the page, with the test in the role of chrony.
func (s *clockSite) repair() {
	s.t.Helper()
	s.set(0, s.all...)
	s.follow("docs/runbooks/clocks.md", "Correct the clock", "chronyc makestep", "true")
	s.publishAt(s.hosts...)
}

func (s *clockSite) publishAt(hosts ...*machine) {
	s.t.Helper()
	for _, host := range hosts {
		s.admin.await(fmt.Sprintf("waxwing pub orders record-%d. -s %s --discovery off --timeout 20s", s.published,
			host.name))
		s.published++
	}
}

func (s *clockSite) certificate(host int) []byte {
	return s.hosts[host].file(fmt.Sprintf("/etc/waxwing/tls/node-%d.crt", host+1))
}

// awaitCertificate waits until a host has the same certificate as before, or another one.
func (s *clockSite) awaitCertificate(host int, before []byte, same bool) {
	s.t.Helper()
	what := fmt.Sprintf("the certificate of node-%d (the same: %v)", host+1, same)
	poll.Until(s.t, what, 100*time.Millisecond, 3*time.Minute, poll.True(func() bool {
		return bytes.Equal(s.certificate(host), before) == same
	}))
}
