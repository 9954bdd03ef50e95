package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

// TestStandbyPage adds a standby, loses the first site with records that the standby lacks, and fails over. The old
// site comes back, and is fenced. Then the cluster moves back, and a publisher loses nothing meanwhile.
func TestStandbyPage(t *testing.T) {
	const shared, missed = 1500, 3
	s := startForRunbook(t, 4, "--trust-domain example.org", "--trust-domain "+siteTrustDomain)
	firstSite, n4 := s.hosts[:3], s.hosts[3]
	wantRecords := func(printed string, want int) {
		t.Helper()
		if got := strings.Count(printed, "client/admin"); got != want {
			t.Fatalf("sub has printed %d records, want %d", got, want)
		}
	}

	// A fenced cluster still serves admins, so the service must not be one.
	service := s.enrol("orders")
	s.admin.sh(`echo '  - identity: spiffe://` + siteTrustDomain + `/client/orders' >>cluster/admin/policy.yaml
		echo '    deny: [{verbs: [admin, observe]}]' >>cluster/admin/policy.yaml
		waxwing policy apply -f cluster/admin/policy.yaml`)

	s.publishKiB("orders", shared)
	s.addStandbyN4()
	n4.await(isReady)

	printed := s.follow(backupPage, "Set up a standby")
	s.find("node-4\tstandby\t", printed[0])
	wantRecords(printed[1], shared)

	// The standby misses some records, as if its link had failed before the site.
	n4.kill()
	s.publishKiB("orders", missed)
	for _, host := range firstSite {
		host.kill()
	}

	// After a dry run it starts again, still has no leader, and offers its folder once more.
	const offersFolder = "test -e /var/lib/waxwing/FAILOVER"
	n4.sh("systemctl start waxwing")
	n4.await(offersFolder)
	n4.sh("waxwing cluster recover -c /etc/waxwing/waxwing.yaml --dry-run")
	n4.awaitLog("stops for waxwing cluster recover")
	n4.await(offersFolder)
	s.find(fmt.Sprint("offsets 0 to ", shared-1), s.follow(backupPage, "Fail over")[0])

	s.admin.sh("waxwing topic create " + journalTopic)
	moved := service
	moved.Servers = []string{n4.name + ":7420"}
	j := beginJournal(t, s.dial(moved), journalTopic)
	j.some(300)

	for _, host := range firstSite {
		host.sh("systemctl start waxwing")
	}
	s.status("the old site to confirm the fence", func(c *admin.ClusterInfo) bool { return len(c.Unfenced) == 0 })
	s.admin.await("waxwing cluster status -s n1.example.org --discovery off 2>&1 | grep fenced") // a follower lags

	printed = s.follow(backupPage, "Fence the old cluster", "4711", fmt.Sprint(shared))
	s.find("is fenced", printed[0])
	wantRecords(printed[1], missed)
	s.admin.await("waxwing cluster status -s n1.example.org --discovery off | grep 'belongs to another cluster'")
	poll.Until(t, "the old site to refuse a service", 100*time.Millisecond, time.Minute, poll.True(func() bool {
		_, err := processtest.TryDial(t, service)
		return strings.Contains(fmt.Sprint(err), "is fenced")
	}))

	// An agent that got an answer there would never hear of the new cluster's CA.
	poll.Until(t, "the old site to refuse an agent", 100*time.Millisecond, time.Minute, poll.True(func() bool {
		_, err := client.CheckCA(t.Context(), service)
		return strings.Contains(fmt.Sprint(err), "is fenced")
	}))

	s.restartUnderPub(n4, firstSite[0])

	// The journal publishes as fast as its acknowledgements are taken.
	stop := tick.Start(t.Context(), func(ctx context.Context) {
		for tick.Pause(ctx, 5*time.Millisecond) {
			select {
			case <-j.acked:
			default:
			}
		}
	})

	// The page has two commands before those for each host, and two after them.
	lines := sectionOf(t, backupPage, "Fail back")
	s.operateOn(firstSite[:1], lines[:2])
	s.operateOn(firstSite, lines[2:len(lines)-2])
	s.operateOn(firstSite[:1], lines[len(lines)-2:])
	stop()

	j.some(300)
	s.status("the first site to vote", func(c *admin.ClusterInfo) bool {
		return voters(c) == 3 && role(c, "node-4") == "standby"
	})
	j.verify(nil, j.end())

	s.operate("unset WAXWING_SERVER")
	wantRecords(s.admin.sh("waxwing sub orders --from earliest --stop-at-end"), shared)
	s.admin.sh("waxwing cert renew")
	n4.sh("test ! -e /etc/waxwing/tls/issuer.pem")
}

// restartUnderPub restarts the only node of a new cluster under a running pub of the admin, which also has the address
// of a fenced node. That node would accept an admin, but none of its records.
func (m *machines) restartUnderPub(serving, fenced *machine) {
	const read = "waxwing sub lines --from earliest --stop-at-end -o raw"
	m.admin.sh("waxwing topic create lines")

	pub := m.admin.cmd("waxwing pub lines --lines --verbose --timeout 3m -s " + serving.name + "," + fenced.name +
		" >pub.log 2>&1")
	input, err := pub.StdinPipe()
	m.check(err)
	m.check(pub.Start())

	fmt.Fprintln(input, "before")
	m.admin.await(read + " | grep before")

	serving.kill()
	fmt.Fprintln(input, "meanwhile")
	m.admin.await("grep 'reconnect failed.*is fenced' pub.log")

	serving.sh("systemctl start waxwing")
	fmt.Fprintln(input, "after")
	m.check(input.Close())

	err = pub.Wait()
	got := m.admin.await(read)
	if err != nil || got != "before\nmeanwhile\nafter" {
		m.t.Fatalf("pub has stored %q, and ended with %v:\n%s", got, err, m.admin.sh("cat pub.log"))
	}
}
