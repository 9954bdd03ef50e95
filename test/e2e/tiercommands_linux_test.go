package e2e

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	clientadmin "github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestCommandsTellOfTheTier moves a cluster with tiered records to another bucket, as docs/operations/backup.md says,
// but first forgets the copy. Then it restores and fences it, and cleans up as docs/runbooks/archive.md says.
func TestCommandsTellOfTheTier(t *testing.T) {
	suite.Need(t, suite.Full)
	t.Parallel()
	s, w := newBrokerProcess(t), newPageCommands(t)
	says := func(line string, patterns ...string) {
		t.Helper()
		out := w.step(line + " 2>&1")
		for _, pattern := range patterns {
			if !regexp.MustCompile(pattern).MatchString(out) {
				t.Errorf("%s: %s is not in\n%s", line, pattern, out)
			}
		}
	}
	settings := map[string]string{"storage.retention_interval": "1s",
		"archive.recipients": regexp.MustCompile(`age1\w+`).FindString(w.step("waxwing archive keygen key"))}
	start := func(key, value string) {
		settings[key] = value
		s.Set(settings)
		s.start()
		w.broker = s.process()
	}
	await := func(fails bool) { // for records in the tier, and for the archive
		t.Helper()
		c, end := s.dial("admin"), time.Now().Add(2*time.Minute)
		for range tick.NowAndEvery(t.Context(), 50*time.Millisecond) {
			info, err := clientadmin.New(c).Cluster().Status(t.Context())
			if tier := info.Tier(); tier != nil && tier.Bytes > 0 && len(tier.Errors) > 0 == fails &&
				info.Archive() != nil && info.Archive().Restorable >= info.Members[0].Applied {
				return
			} else if time.Now().After(end) {
				t.Fatalf("%+v, %+v, %v", tier, info.Archive(), err)
			}
		}
	}
	clusterID := func() string {
		info, err := clientadmin.New(s.dial("admin")).Cluster().Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return info.ID
	}
	const key = " --decrypt-key key"
	old, moved, admin := "file://"+w.path("old"), "file://"+w.path("new"), s.ClientFiles("admin")
	w.step(fmt.Sprintf("waxwing context add c -s localhost:1 --cert %s --key %s --ca %s", admin.Cert, admin.Key, admin.CA))
	start("archive.url", old)
	spec := client.TopicSpec{Tiered: true, LocalAge: time.Second}
	if _, err := s.dial("admin").Topics().Create(t.Context(), "orders", spec); err != nil {
		t.Fatal(err)
	}
	w.step("waxwing pub orders first")
	await(false)
	says("waxwing cluster status",
		`tiered storage: [1-9]\d+ B in the bucket, 0 B on the disk of n1, 0 B due to move\narchive: `)
	says("waxwing topic ls orders", `unlimited\t0\t[1-9]\d+\t`)
	says("waxwing topic show orders", `\nbytes\t0\ntiered_bytes\t[1-9]`)
	says("waxwing top", `orders .* 0 B +[1-9]\d+ B +1\n`)
	says("waxwing doctor", `tier\tok`)
	says("! waxwing snapshot save file", `would lack .*\(1\).*--without-tier`)
	says("! test -e file && waxwing snapshot save file --without-tier", `lacks\t1 tiered record`)
	says("waxwing snapshot verify file"+key, "The file lacks 1 record", "orders/0: offsets 0 to 0")
	says("waxwing snapshot restore file --data-dir a --node-id n1"+key, "orders/0: offsets 0 to 0", "tier/marker/")
	says("waxwing archive verify "+old+key, "with all their records")

	s.kill()
	start("archive.url", moved)
	await(true)
	says("waxwing cluster status", "tiered storage: failing on node n1: .*lacks tier/marker/")
	says("! waxwing doctor", `tier\tFAILED\tnode n1: `)
	says("! waxwing archive verify --tier-sizes-only "+moved+key, "the records were not read",
		`tier/marker/\w+ is missing`, "offsets 0 to 0 of topic orders, partition 0 cannot be read: tier/.* is missing")
	says("waxwing archive restore --data-dir b --node-id n1 "+moved+key, "no tiered record can be read",
		"orders/0: offsets 0 to 0", "Without a fence")
	w.step("cp -R old/tier new/ && rm -r old")
	says("waxwing archive verify -o json "+moved+key, `"checked": "contents"`)

	s.kill()
	start("node.data_dir", w.path("a"))
	await(false)
	rehearsal := clusterID()

	s.kill()
	start("node.data_dir", w.path("b"))
	says("waxwing sub orders --from earliest --stop-at-end", "first")
	says("waxwing cluster fence -y", "takes over its tiered records")

	const runbook = "docs/runbooks/archive.md"
	remove := strings.Replace(blockWith(t, runbook, "tier rm").script()[0], "CLUSTER", rehearsal, 1)
	says("! "+remove, "may still run")
	w.step("find new -path '*" + rehearsal + "*' -exec touch -d '3 days ago' {} +")
	says(remove, `deleted \d+ objects`)
	w.step("! find new -type f | grep " + rehearsal)

	await(false)
	w.write("new/"+clusterID()+"/stray", "")
	s.kill()
	start("node.data_dir", w.path("b"))
	await(true)
	says("waxwing cluster status", "archive: .*nothing is deleted.*/stray")
	says(blockWith(t, runbook, "archive resume").script()[0], "deletions resume")
	await(false)

	if err := w.broker.Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	says("cat b/audit/changes-*", `TIER_REMOVE.*`+rehearsal+`.*"ok"`, `ARCHIVE_RESUME.*"ok"`)
}
