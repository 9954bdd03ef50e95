package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/client/admin"
)

const createTieredEvents = "waxwing topic create events --tiered --local-age 1s"

const recoveryPage = "docs/runbooks/disaster-recovery.md"

// TestLostRegionPage follows the runbook for region loss, with a replica of the bucket that lacks two offloads.
func TestLostRegionPage(t *testing.T) {
	const replica = "/run/share/replica"
	s := startForRunbook(t, 4)
	s.addStandbyN4()
	s.setUpArchive(s.hosts...)

	s.admin.sh(createTieredEvents)
	s.offload(3000)
	s.admin.sh("mkdir -m 777 " + replica + "; cp -a " + bucketDir + "/tier " + replica)
	s.offload(500)
	s.offload(500)

	for _, host := range s.hosts[:3] {
		host.kill()
	}
	s.admin.sh("rm -r " + bucketDir)
	s.hosts[3].sh("sed -i s," + bucketDir + "," + replica + ", /etc/waxwing/waxwing.yaml")
	s.follow(recoveryPage, "Fail over to the mirror")

	s.status("the loss", func(c *admin.ClusterInfo) bool { return c.Tier() != nil && len(c.Tier().Losses) > 0 })
	s.find(`cannot be read: events --partition 0 --offsets 3000-3999 \(tier/`,
		s.follow(recoveryPage, "Find missing tiered records")[0])

	s.offload(7)
	read := s.follow(recoveryPage, "Give up lost tiered records")[1]
	s.find("offsets 3000 to 3999", read)
	if records := strings.Count(read, "client/admin"); records != 3007 {
		t.Errorf("a reader gets %d records, want 3007", records)
	}
	s.status("no more errors", tierWorks)
}

// publishKiB publishes a number of records of 1 KiB as the admin. They are random, so that they fill segments.
func (m *machines) publishKiB(topic string, records int) {
	m.t.Helper()
	m.admin.sh(fmt.Sprintf("base64 -w 1024 /dev/urandom | head -n %d | waxwing pub %s --lines", records, topic))
}

// offload publishes records to the topic events, and waits until they have left the disks of all nodes.
func (m *machines) offload(records int) {
	m.t.Helper()
	m.publishKiB("events", records)

	m.status("the offload", func(c *admin.ClusterInfo) bool {
		return c.Tier() != nil && !slices.ContainsFunc(c.Members, func(m admin.MemberInfo) bool {
			return m.Tier == nil || m.Tier.LocalBytes > 0 || m.Tier.Bytes != c.Tier().Bytes
		})
	})
}
