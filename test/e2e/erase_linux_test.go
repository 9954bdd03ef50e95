package e2e

import (
	"bytes"
	"crypto/rand"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// secrets are the bodies of records that get deleted, by the way in which that happens.
type secrets map[string][]byte

// body returns a new secret. Compression shortens the body, but leaves the random part as it is.
func (s secrets) body(name string) []byte {
	s[name] = make([]byte, 600)
	_, _ = rand.Read(s[name])
	return append(slices.Clone(s[name]), make([]byte, 8<<10)...)
}

// in returns the names of the secrets that are in a file, or in the files of a folder.
func (s secrets) in(t *testing.T, root string) []string {
	t.Helper()
	found := map[string]bool{}
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		f, failed := os.Open(path)
		if err != nil || failed != nil || d.IsDir() {
			return nil // the broker deletes files meanwhile
		}
		defer f.Close()

		text := make([]byte, 8<<20) // what follows in a file of this test is reserved space
		n, _ := f.ReadAt(text, 0)
		for name, secret := range s {
			if bytes.Contains(text[:n], secret[100:132]) {
				found[name] = true
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return slices.Sorted(maps.Keys(found))
}

// TestErase deletes records in every way, between others that stay. A backup has none of them at once, and the disks
// have none after storage erase, or after they have caught up. All other records can still be read.
func TestErase(t *testing.T) {
	suite.Need(t, suite.Full)
	t.Parallel()
	s := &smallDisks{brokerProcess: newThreeNodes(t).brokerProcess}
	s.Set(map[string]string{"storage.retention_interval": "1s"})
	s.Start(s.IDs...)
	s.c = s.dial("orders")
	ctx := t.Context()
	gone := secrets{}
	want := map[string][]int64{}
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for kind, c := range map[string]*client.Client{"plain": s.dial("orders"),
		"packed": s.dial("orders", func(o *client.Options) { o.DisableCompression = false })} {
		for way, spec := range map[string]client.TopicSpec{"removed": {}, "old": {MaxAge: 2 * time.Second},
			"many": {MaxRecords: 2}, "ttl": {}, "replaced": {Compact: true}} {
			name := kind + "." + way
			must(s.c.Topics().Create(ctx, name, spec))
			batch := []client.Record{{Key: []byte("a"), Body: gone.body(name)},
				{Key: []byte("b"), Body: make([]byte, 8<<10)}, {Key: []byte("a"), Body: make([]byte, 8<<10)}}
			if way == "ttl" {
				batch[0].TTL, batch[1].TTL = time.Millisecond, time.Hour
			}
			var futures []*client.Future
			for _, r := range batch { // they wait together until the client has looked the topic up
				futures = append(futures, c.PublishAsync(ctx, name, r))
			}
			for _, f := range futures {
				must(f.Wait(ctx))
			}
			if way != "removed" && way != "old" {
				want[name] = []int64{1, 2}
			}
			must(s.c.Publish(ctx, "kept", client.Record{Body: make([]byte, 300<<10)}))
			want["kept"] = append(want["kept"], int64(len(want["kept"])))
		}
	}
	later := client.Delay(time.Hour)
	must(s.c.Schedule(ctx, "kept", client.Record{Body: []byte("waits"), TTL: time.Millisecond}, later))
	must(s.c.Schedule(ctx, "plain.removed", client.Record{Body: gone.body("scheduled for a removed topic")}, later))
	cancelled, err := s.c.Schedule(ctx, "kept", client.Record{Body: gone.body("cancelled")}, later)
	must(nil, err)
	s.awaitCaughtUp(s.IDs...)
	s.Kill("n3")
	if found := gone.in(t, s.path("data-n3")); len(found) != len(gone) {
		t.Fatalf("the test finds only these secrets before they are deleted: %q", found)
	}

	must(nil, s.c.CancelScheduled(ctx, cancelled.ID))
	for _, kind := range []string{"plain", "packed"} {
		must(nil, s.c.Topics().Delete(ctx, kind+".removed"))
		for _, name := range []string{kind + ".old", kind + ".many"} {
			for range tick.NowAndEvery(ctx, 100*time.Millisecond) {
				if info, err := s.c.Topics().Get(ctx, name); err == nil && info.Offsets[0].Low > 0 {
					break
				}
			}
		}
	}
	must(s.program("orders", nil, "snapshot", "save", "backup"))
	verifySnapshot(t, s.path("backup"))
	for _, name := range gone.in(t, s.path("backup")) {
		if !strings.HasSuffix(name, ".replaced") { // it can be read until it is compacted
			t.Errorf("a backup has %s", name)
		}
	}

	if words, err := s.program("orders", nil, "storage", "erase"); err == nil || !strings.Contains(words, "node n3 may") {
		t.Errorf("storage erase without n3: %v\n%s", err, words)
	}
	for _, id := range s.IDs {
		if id == "n3" {
			s.Start(id)
			s.awaitMember(id, "it to erase", func(m *admin.MemberInfo) bool { return m.Erased > 0 })
		}
		if found := gone.in(t, s.path("data-"+id)); len(found) > 0 {
			t.Errorf("%s still has %q", id, found)
		}
		c := s.dial("orders", func(o *client.Options) { o.Servers = []string{s.Address(id).Client} })
		got := map[string][]int64{}
		must(nil, c.SubscribeFunc(ctx, client.SubscribeOptions{Topics: []string{"kept", "plain.*", "packed.*"},
			From: client.Earliest(), StopAtEnd: true}, func(m *client.Message) error {
			got[m.Topic] = append(got[m.Topic], m.Offset)
			return nil
		}))
		if !maps.EqualFunc(got, want, slices.Equal) {
			t.Errorf("%s has the records %v, want %v", id, got, want)
		}
	}
	waiting := 0
	for _, err := range s.c.Schedules(ctx, client.SchedulesOptions{}) {
		must(nil, err)
		waiting++
	}
	if waiting != 1 {
		t.Errorf("%d records are scheduled, want 1", waiting)
	}
}

// TestEraseOnFullDisks: a round does not take the last space of a node. One that had no room erases once it has.
func TestEraseOnFullDisks(t *testing.T) {
	suite.Need(t, suite.Nightly, "small disk")
	logtest.Expect(t)
	s, gone := startOnDisks(t, "tmpfs", 256, 256, 256), secrets{}
	full := slices.IndexFunc(s.IDs, func(id string) bool { return id != s.Leader() })
	id, c := s.IDs[full], s.dial("orders", func(o *client.Options) { o.Servers = []string{s.Address(s.Leader()).Client} })
	if _, err := c.Publish(t.Context(), "removed", client.Record{Body: gone.body("removed")}); err != nil {
		t.Fatal(err)
	}

	s.awaitCaughtUp(id)
	filler := s.fillDisk(id)
	var index uint64
	err := c.Topics().Delete(t.Context(), "removed")
	for i := 0; err == nil && i < 3; i++ { // the raft log has one file in reserve
		index, err = admin.New(c).Storage().Erase(t.Context())
	}

	if err != nil {
		t.Fatal(err)
	}

	s.awaitMember(s.Leader(), "it to erase", func(m *admin.MemberInfo) bool { return m.Erased >= index })
	s.awaitMember(id, "the reason", func(m *admin.MemberInfo) bool { return m.Stuck != "" && m.Erased == 0 })
	if err := os.Remove(filler); err != nil {
		t.Fatal(err)
	}

	s.awaitMember(id, "it to erase", func(m *admin.MemberInfo) bool { return m.Erased >= index })
	if found := gone.in(t, s.path("data-"+id)); len(found) > 0 {
		t.Errorf("%s still has %q", id, found)
	}
}
