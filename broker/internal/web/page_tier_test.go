package web_test

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/storage/bucket"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/pagetest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// TestTierIsShown looks at the page and the metrics, while one follower loses its mount of the bucket.
func TestTierIsShown(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		check := func(errs ...error) {
			t.Helper()
			if err := cmp.Or(errs...); err != nil {
				t.Fatal(err)
			}
		}
		shared, mounts := t.TempDir(), t.TempDir()
		_, key, keyErr := archive.GenerateKey()
		recipients, err := archive.ParseRecipients([]string{key})
		doc, docErr := os.ReadFile("../../../docs/reference/metrics.md")
		check(keyErr, err, docErr)
		s := pagetest.New(t, brokertest.Options{Memory: true, Nodes: 3, Change: func(o *node.Options) {
			b, err := bucket.Open("file://" + filepath.Join(mounts, o.ID))
			check(err, os.Symlink(shared, filepath.Join(mounts, o.ID)))
			o.Replica.Archive = &cluster.ArchiveOptions{Bucket: b, Recipients: recipients, Keep: time.Hour}
		}})
		ops := s.Client("ops")
		leader := s.Leader()
		follower := s.Followers()[0]
		metrics := func(n *brokertest.Node, patterns ...string) { // one that starts with ! must be missing
			t.Helper()
			text := get(webtest.Dial(t, n, "ops"), "metrics").Want(200).Body
			for _, p := range patterns {
				absent := p[0] == '!'
				if absent {
					p = p[1:]
				}
				if regexp.MustCompile(`\nwaxwing_tier_`+p).MatchString(text) == absent {
					t.Errorf("%s, absent %v: %s has %q", p, absent, n.ID, find(text, `\n(waxwing_tier_.*)`))
				}
			}
		}
		see(t, get(ops, ""), 200, "!Tiered")
		metrics(leader, "!.")

		s.Topic("orders.eu", client.TopicSpec{Tiered: true, LocalAge: 5 * time.Second})
		s.Publish("orders.eu", pagetest.Orders(3)...)
		metrics(leader, "bytes 0", "local_bytes [1-9]")
		time.Sleep(30 * time.Second)
		see(t, get(ops, ""), 200, "3 nodes, healthy", "Tiered topics In the bucket", "!bucket 0 B",
			"On "+leader.ID+" 0 B Due to move 0 B")
		see(t, get(ops, "topics"), 200, "0 B + ")
		see(t, get(ops, "topic?name=orders.eu"), 200, "Stored 0 B In the bucket", "!bucket 0 B", "customer-2")
		metrics(leader, find(string(doc), "`waxwing_tier_(\\w+)`")...)
		metrics(leader, "bytes [1-9]", "local_bytes 0", "backlog_bytes 0", "uploaded_bytes_total [1-9]", "failing 0")
		metrics(follower, "bytes [1-9]", "!backlog", "uploaded_bytes_total 0", "failing 0")

		check(os.Remove(filepath.Join(mounts, follower.ID)))
		time.Sleep(35 * time.Second)
		see(t, get(ops, ""), 200, "1 of 3 nodes unhealthy", follower.ID+" Tiered storage failing", "Tiered topics Failing",
			"node "+follower.ID+": the bucket of archive.url is not the one")
		metrics(leader, "failing 0")
		metrics(follower, "failing 1")

		s.Kill(s.Followers()[1].ID)
		s.Kill(leader.ID)
		time.Sleep(20 * time.Second)
		metrics(follower, "failing 1", "!bytes")
	})
}
