package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
)

// TestLostMajorityPage loses two nodes that have a record more than the third. It follows the runbook to three voters
// that issue certificates, and then rewinds a consumer group.
func TestLostMajorityPage(t *testing.T) {
	s := startForRunbook(t, 5)
	s.admin.sh("waxwing group create billing --topic orders; waxwing pub orders kept")
	s.wantOrders(s.hosts[0], "kept")

	s.hosts[0].kill()
	s.admin.sh("waxwing pub orders lost")
	s.hosts[1].kill()
	s.hosts[2].kill()
	s.hosts[0].sh("systemctl start waxwing")

	printed := s.follow(recoveryPage, "Quorum loss")
	end := s.find(`orders/0: (\d+)`, printed[2])
	s.admin.sh("waxwing pub orders new; waxwing cluster fence --gone -y")
	s.follow("docs/runbooks/nodes.md", "Add a voter")
	s.follow("docs/runbooks/nodes.md", "Add a voter", "n4.", "n5.", "node-4", "node-5")
	s.awaitVoters(3)
	s.admin.await("waxwing cluster status --check")

	// The admin's context names only the first hosts, so the following commands use addresses that they have learned.
	s.hosts[0].kill()
	s.wantOrders(s.hosts[4], "kept new")

	// This is where a reader is that has committed its position in the lost tail.
	s.admin.sh("waxwing group reset billing --to latest -y")
	printed = s.follow(recoveryPage, "Rewind consumers", "4711", end)
	s.find(`\bnew$`, printed[0])
	s.find(`^new$`, s.admin.sh("timeout 120 waxwing sub --group billing -n 1 -o raw"))
	s.admin.sh("waxwing cert renew")
}

// TestBadEntryPage skips the entry with a record on all nodes. They go on without that record.
func TestBadEntryPage(t *testing.T) {
	s := startForRunbook(t, 3)
	s.admin.sh("waxwing pub orders good; waxwing pub orders bad")
	for _, host := range s.hosts {
		s.wantOrders(host, "good bad")
	}

	index := s.lastApplied()
	for _, host := range s.hosts {
		host.kill()
	}

	// The leader may have written entries of its own since. Without a confirmation, the command only shows an entry.
	const show = "! waxwing storage skip-entry --data-dir /var/lib/waxwing --index %d"
	for index > 0 && !strings.Contains(strings.ToLower(s.hosts[0].sh(fmt.Sprintf(show, index))), "publish") {
		index--
	}

	printed := s.follow("docs/runbooks/bad-entry.md", "Skip the entry", "4711", fmt.Sprint(index, " -y"))[1]
	if strings.Count(printed, s.find(`sha256\s+(\w+)`, printed)) != len(s.hosts) {
		t.Errorf("the nodes do not print the same checksum:\n%s", printed)
	}

	s.admin.sh("waxwing pub orders later")
	for _, host := range s.hosts {
		s.wantOrders(host, "good later")
	}
}

// TestDivergencePage replaces a node whose folder is marked as diverged, and reads that folder. TestOutvotedNodeEnds in
// package cluster has the fault that leaves the mark.
func TestDivergencePage(t *testing.T) {
	const page = "docs/runbooks/divergence.md"
	logtest.Expect(t, "history has diverged")
	s := startForRunbook(t, 3)
	n3 := s.hosts[2]
	s.admin.sh("waxwing pub orders before")
	s.wantOrders(n3, "before")

	n3.kill()
	n3.sh("runuser -u waxwing touch /var/lib/waxwing/DIVERGED; systemctl start waxwing")
	if code := n3.exitCode(); code != 74 {
		t.Fatalf("the node exits with %d, and the page says 74", code)
	}

	s.admin.sh("waxwing pub orders after")
	s.follow(page, "Rebuild a diverged node")
	s.wantOrders(n3, "before after")

	s.check(os.WriteFile(s.path("copy.yaml"), []byte(blockWith(t, page, "data_dir:").text), 0o600))
	printed := s.follow(page, "Salvage its records", "# in another terminal", ">>/run/log 2>&1 &")
	s.find(`\bbefore$`, printed[len(printed)-1])

	s.awaitVoters(3)
	s.admin.await("waxwing cluster status --check")
}

// TestArchivePage follows docs/operations/backup.md: it saves a snapshot, turns the archive on, and undoes a topic rm
// on the same three hosts.
func TestArchivePage(t *testing.T) {
	s := startForRunbook(t, 3)
	s.admin.sh("waxwing pub orders first")
	s.follow(backupPage, "Snapshots")

	s.setUpArchive(s.hosts...)
	s.awaitArchive()
	s.admin.sh("waxwing pub orders second; waxwing topic rm orders -y")
	s.awaitArchive()

	s.follow(backupPage, "Verify the archive", "URL", bucketURL)
	listed := s.follow(backupPage, "Point-in-time recovery", "URL", bucketURL)[0]
	index := s.find(`(?m)^(\d+)\t.*delete a topic\torders`, listed)

	s.follow(backupPage, "Stop the old cluster")
	s.follow(backupPage, "Restore the first node", "URL", bucketURL, "INDEX", index)
	s.follow(backupPage, "Add the other nodes")

	s.awaitVoters(3)
	s.wantOrders(s.hosts[2], "first second")
	s.admin.await("waxwing cluster status --check")
	s.admin.sh("waxwing cert renew")
}

// TestDeletedTopicPage undoes a purge and a removal, while all nodes keep running.
func TestDeletedTopicPage(t *testing.T) {
	const page = "docs/runbooks/deleted-topic.md"
	const restore = "waxwing topic restore orders " + bucketURL + " --decrypt-key archive.key 2>&1"

	s := startForRunbook(t, 3)
	s.setUpArchive(s.hosts...)
	s.awaitArchive()

	s.admin.sh("waxwing pub orders purged; waxwing topic purge orders -y")
	s.awaitArchive()
	purge := s.find(`--before (\d+)`, s.admin.sh("! "+restore))
	s.follow(page, "Restore a copy", "URL", bucketURL+" -y", "INDEX", purge)
	s.find(`^purged$`, s.admin.sh("waxwing topic peek orders-copy -o raw"))

	s.admin.sh(`waxwing group create billing --topic orders; waxwing pub orders first; waxwing sub --group billing -n 1
		waxwing pub orders second; waxwing topic rm orders -y`)
	s.awaitArchive()
	s.follow(page, "Undelete the topic", "URL", bucketURL+" -y")
	s.wantOrders(s.hosts[2], "first second")
	s.find(`^second$`, s.admin.sh("timeout 120 waxwing sub --group billing -n 1 -o raw"))

	s.admin.sh("waxwing topic unprotect orders -y; waxwing topic rm orders -y")
	s.awaitArchive()
	s.find(`choose a removal.*\nINDEX.*(\n\d+ .*/admin +2){2}`, s.admin.sh("! "+restore))
}

// TestArchiveRunbook rehearses a restore on a new host, and removes what that leaves in the bucket. Then it lets the
// cluster resume the deletions that a foreign object has stopped.
func TestArchiveRunbook(t *testing.T) {
	const page = "docs/runbooks/archive.md"
	s := startForRunbook(t, 4)
	s.setUpArchive(s.hosts[:3]...)
	s.admin.sh(createTieredEvents)
	s.offload(1)
	original := s.awaitArchive().ID

	s.follow("docs/runbooks/nodes.md", "Prepare a host without a running cluster", "n6.", "n4.", "node-6", "node-4")
	s.admin.sh(`cat archive.yaml >>cluster/hosts/n4.example.org/waxwing.yaml
		scp -r cluster/hosts/n4.example.org/* root@n4.example.org:/etc/waxwing
		ssh root@n4.example.org chown -R waxwing: /etc/waxwing/tls`)
	s.operate("export WAXWING_SERVER=n4.example.org")
	s.follow(backupPage, "Restore the first node", "URL", bucketURL, " --before INDEX", "", "n1.", "n4.",
		"node-1", "node-4")
	s.offload(1)
	rehearsal := s.awaitArchive().ID
	s.hosts[3].kill()

	s.operate("unset WAXWING_SERVER")
	objects := "find " + bucketDir + " -type f -path '*" + rehearsal + "*'"
	s.admin.sh(objects + " -exec touch -d '3 days ago' {} +")
	s.find(`deleted [1-9]\d* objects`, s.follow(page, "Remove orphaned objects", "CLUSTER", rehearsal)[0])
	s.find(`^$`, s.admin.sh(objects))

	// If the old leader finds the file first, the new one names the note that the old one has left in the bucket.
	logtest.Expect(t, original+"/stray", original+"/doubt/")

	// A new leader looks at the bucket at once.
	s.admin.sh("touch " + bucketDir + "/" + original + "/stray")
	next := "node-1"
	if s.awaitArchive().Leader == next {
		next = "node-2"
	}
	s.admin.await("waxwing cluster transfer-leader " + next)
	s.admin.await("waxwing cluster status 2>&1 | grep 'nothing is deleted'")

	s.follow(page, "Resume deletions")
	s.status("no more errors", tierWorks)
	s.admin.await("waxwing cluster status --check")
}

func tierWorks(c *admin.ClusterInfo) bool { return c.Tier() != nil && len(c.Tier().Errors) == 0 }
