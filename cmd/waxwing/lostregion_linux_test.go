package main

import (
	"bytes"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/archive"
	"github.com/waxwing-mq/waxwing/test/harness/lane"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

// TestLostRegionPage follows docs/runbooks/lost-region.md, with a replica of the bucket that lacks two offloads.
func TestLostRegionPage(t *testing.T) {
	lane.Slow(t)
	t.Parallel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	_, recipient, err := archive.GenerateKey()
	check(err)
	primary, replica := t.TempDir(), t.TempDir()
	settings := map[string]string{"archive.url": "file://" + primary, "archive.recipients": recipient,
		"storage.retention_interval": "1s"}

	s := &standbyPage{threeNodes: &threeNodes{newProcesses(t, processtest.Options{Nodes: 3, Settings: settings})}}
	s.blocks = slices.DeleteFunc(blocksOf(t, "docs/runbooks/lost-region.md"),
		func(b codeBlock) bool { return b.commands() == nil })
	s.Start(threeNames...)
	s.Add("n4", threeNames...)
	s.Spawn("n4")
	s.repeat([]string{"cluster", "join", "n4@" + s.Address("n4").Peer, "--standby", "--wait"})

	_, err = s.dial("admin").Topics().Create(t.Context(), "events", client.TopicSpec{Tiered: true, LocalAge: time.Second})
	check(err)
	s.offload(3000)
	check(os.CopyFS(replica+"/tier", os.DirFS(primary+"/tier")))
	s.offload(500)
	s.offload(500)

	for _, id := range append(threeNames, "n4") {
		s.Kill(id)
	}
	check(os.RemoveAll(primary))
	config, err := os.ReadFile(s.path("n4.yaml"))
	check(err)
	s.write("n4.yaml", bytes.Replace(config, []byte(primary), []byte(replica), 1))
	s.next()

	s.status("the loss", func(c *client.ClusterInfo) bool { return c.Tier() != nil && len(c.Tier().Losses) > 0 })
	s.next()
	if said := *s.said.Load(); !strings.Contains(said, "cannot be read: events --partition 0 --offsets 3000-3999 (tier/") {
		t.Fatalf("the status says\n%s", said)
	}

	s.offload(7)
	records := s.count(s.next()[1])
	if said := *s.said.Load(); records != 3007 || !strings.Contains(said, "offsets 3000 to 3999") {
		t.Errorf("a reader gets %d records, and says %q", records, said)
	}
	s.status("no more errors", func(c *client.ClusterInfo) bool { return c.Tier() != nil && c.Tier().Errors == nil })
}

// offload publishes records to the topic events, and waits until they have left the disks of all nodes.
func (s *standbyPage) offload(records int) {
	s.t.Helper()
	c := s.dial("orders", func(o *client.Options) { o.Servers = append(o.Servers, s.client(3)) })
	for n := range int64(records) {
		c.PublishAsync(s.t.Context(), "events", client.Record{Body: journalBody(n)})
	}
	if err := c.Flush(s.t.Context()); err != nil {
		s.t.Fatal(err)
	}

	s.status("the offload", func(c *client.ClusterInfo) bool {
		return !slices.ContainsFunc(c.Members, func(m client.MemberInfo) bool {
			return m.Tier == nil || m.Tier.LocalBytes > 0 || m.Tier.Bytes != c.Tier().Bytes
		})
	})
}
