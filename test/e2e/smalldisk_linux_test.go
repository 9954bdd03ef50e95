package e2e

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// smallDisks is a cluster with the default settings for storage.
type smallDisks struct {
	*brokerProcess
	c *client.Client
}

// startOnDisks starts a node on each file system of these sizes in MiB; 0 = the large one of the test.
func startOnDisks(t *testing.T, kind string, mib ...int64) *smallDisks {
	t.Helper()
	s := newProcesses(t, processtest.Options{Nodes: len(mib)})
	s.Set(map[string]string{"storage.segment_bytes": "0", "storage.guard_bytes": "0"})
	for i, id := range s.IDs {
		if mib[i] > 0 {
			s.mount("data-"+id, "small disk", kind, mib[i]<<20)
		}
	}
	s.Start(s.IDs...)
	return &smallDisks{s, s.dial("orders")}
}

// create creates a topic that keeps this many MiB; 0 = all.
func (s *smallDisks) create(name string, mib uint64) {
	s.t.Helper()
	if _, err := s.c.Topics().Create(s.t.Context(), name, client.TopicSpec{MaxBytes: mib << 20}); err != nil {
		s.t.Fatal(err)
	}
}

// floodBytes is the size of the bodies that flood publishes.
const floodBytes = 64 << 10

// flood publishes this many MiB as fast as it can, to the topics in turn. All of it must be accepted.
func (s *smallDisks) flood(mib int64, topics ...string) {
	s.t.Helper()
	body := make([]byte, floodBytes)
	var futures []*client.Future
	for i := range int(mib << 4) {
		futures = append(futures, s.c.PublishAsync(s.t.Context(), topics[i%len(topics)], client.Record{Body: body}))
	}
	for i, f := range futures {
		if _, err := f.Wait(s.t.Context()); err != nil {
			s.t.Fatalf("after %d of %d MiB: %v", i>>4, mib, err)
		}
	}
}

// fillDisk uses up the free space of a node, and returns the file that does so.
func (s *smallDisks) fillDisk(id string) (filler string) {
	s.t.Helper()
	filler = s.path("data-" + id + "/filler")
	if err := os.WriteFile(filler, make([]byte, 300<<20), 0o600); !errors.Is(err, syscall.ENOSPC) {
		s.t.Fatalf("the disk is not full: %v", err)
	}
	return filler
}

// awaitMember waits until the status of a node satisfies ok, and fails if the node ends or takes minutes.
func (s *smallDisks) awaitMember(id, what string, ok func(*admin.MemberInfo) bool) {
	s.t.Helper()
	var last admin.MemberInfo
	poll.Until(s.t, what+" on "+id, 100*time.Millisecond, 3*time.Minute, func() error {
		info, _ := admin.New(s.c).Cluster().Status(s.t.Context())
		for _, m := range info.Members {
			if m.ID == id {
				last = m
			}
		}

		if last.ID == id && last.Error == "" && ok(&last) {
			return nil
		}

		select {
		case <-s.Process(id).Done():
			s.t.Fatalf("%s has ended\n%s", id, s.Process(id).Log())
		default:
		}

		return fmt.Errorf("its status is %+v\n%s", last, s.Process(id).Log())
	})
}

func (s *smallDisks) awaitCaughtUp(ids ...string) {
	s.t.Helper()
	for _, id := range ids {
		s.awaitMember(id, "it to catch up", func(m *admin.MemberInfo) bool { return m.Lag == 0 && m.Stuck == "" })
	}
}

// awaitSealed waits until a node has sealed every complete segment.
func (s *smallDisks) awaitSealed(id string) {
	s.t.Helper()
	c := s.dial("orders", func(o *client.Options) { o.Servers = []string{s.Address(id).Client} })
	defer c.Close(s.t.Context())

	isSealing := func(segment admin.SegmentInfo) bool { return segment.State == admin.SegmentSealing }
	poll.Until(s.t, "sealed segments on "+id, 100*time.Millisecond, 3*time.Minute, func() error {
		info, err := admin.New(c).Storage().Status(s.t.Context())
		if err == nil && (info.Node != id || slices.ContainsFunc(info.Segments, isSealing)) {
			return fmt.Errorf("%s has the segments %+v", info.Node, info.Segments)
		}
		return err
	})
}

// checkReadable reads the newest MiB of a topic on one node. It leaves older records alone, because retention may
// delete them during the read.
func (s *smallDisks) checkReadable(id, topic string, mib int) {
	s.t.Helper()
	c, bytes := s.dial("orders", func(o *client.Options) { o.Servers = []string{s.Address(id).Client} }), 0
	from := client.Tail(int64(mib) << 20 / floodBytes)
	err := c.SubscribeFunc(s.t.Context(), client.SubscribeOptions{Topics: []string{topic}, From: from,
		StopAtEnd: true}, func(m *client.Message) error { bytes += len(m.Body); return nil })
	if err != nil || bytes < mib<<20 {
		s.t.Errorf("%s has %d MiB of topic %s, want %d: %v", id, bytes>>20, topic, mib, err)
	}
}

// smallestDisk returns the MiB that the sizing table states.
func smallestDisk(t *testing.T) int64 {
	t.Helper()
	text, err := os.ReadFile("../../docs/operations/sizing.md")
	found := regexp.MustCompile(`(?m)^\| Disk \| At least (\d+) MiB`).FindSubmatch(text)
	if found == nil {
		t.Fatalf("the sizing table states no smallest disk: %v", err)
	}
	mib, _ := strconv.ParseInt(string(found[1]), 10, 64)
	return mib
}

// TestSmallDiskServesForEver: with the defaults, a topic that keeps 10 MiB takes twice what the disks hold,
// without a refusal, also across a crash. A cluster adapts to its smallest disk.
func TestSmallDiskServesForEver(t *testing.T) {
	least := smallestDisk(t)
	for i, mib := range [][]int64{{least}, {512}, {1024}, {least, least, least}, {512, 512, 512}, {0, 0, 512}} {
		t.Run(fmt.Sprint(mib), func(t *testing.T) {
			suite.Need(t, min(suite.Full+suite.Suite(i), suite.Nightly), "small disk")
			s := startOnDisks(t, "ext4", mib...)
			s.create("short", 10)
			for range 2 {
				s.flood(mib[len(mib)-1], "short")
				s.awaitCaughtUp(s.IDs...)
				for _, id := range s.IDs {
					s.Kill(id)
				}
				s.Start(s.IDs...)
			}

			s.checkReadable(s.IDs[len(mib)-1], "short", 9)
		})
	}
}

// TestHalfOfTheDiskIsRetained: also if each segment has records that are deleted soon.
func TestHalfOfTheDiskIsRetained(t *testing.T) {
	suite.Need(t, suite.Nightly, "small disk")
	for _, mib := range []int64{512, 4096} {
		t.Run(fmt.Sprint(mib), func(t *testing.T) {
			s := startOnDisks(t, "ext4", mib)
			s.create("kept", 0)
			s.create("short", 10)
			s.flood(mib/4*3, "kept", "kept", "short")
			s.flood(mib, "short")
			s.checkReadable("n1", "kept", int(mib/2))
		})
	}
}

// TestReturningNodeMakesRoom: a node that was away comes back on a disk that cannot hold its old segments beside the
// current ones. While the disk cannot even hold those, the status says so.
func TestReturningNodeMakesRoom(t *testing.T) {
	suite.Need(t, suite.Full, "small disk")
	logtest.Expect(t, "less free space than storage.guard_bytes", "no space left on device")
	// Besides its old segments, the node may free 50 MiB of raft log and reserved space. That must not be enough.
	const oldMiB, keptMiB = 90, 160
	s := startOnDisks(t, "tmpfs", 400, 400, 400)
	s.create("orders", keptMiB)
	s.flood(oldMiB, "orders")
	s.awaitCaughtUp("n3")
	s.awaitSealed("n3") // The node can delete sealed segments, but must keep the Raft entries of the others.
	s.Kill("n3")
	s.flood(keptMiB+20, "orders")

	filler := s.fillDisk("n3")
	s.Spawn("n3")
	s.awaitMember("n3", "the reason",
		func(m *admin.MemberInfo) bool { return strings.Contains(m.Stuck, "MiB are needed") })
	s.Kill("n3")                                         // it starts without the segments that it has deleted
	if err := os.Truncate(filler, 115<<20); err != nil { // the disk has room for the current segments, not for all
		t.Fatal(err)
	}
	s.Start("n3")
	s.awaitCaughtUp("n3")
	s.checkReadable("n3", "orders", keptMiB-1)
}

// TestFullNodeSkipsEntries: a node has no room for the entries that it lacks, although the last of them frees its disk.
// It gets segments instead, also from a cluster that is idle.
func TestFullNodeSkipsEntries(t *testing.T) {
	suite.Need(t, suite.Full, "small disk")
	logtest.Expect(t, "less free space than storage.guard_bytes", "no space left on device")
	s := startOnDisks(t, "tmpfs", 400, 400, 400)
	s.create("old", 0)
	s.create("kept", 0)
	s.flood(130, "old")
	s.flood(16, "kept") // the newest segments have nothing to delete, so the leader has no other reason to rotate
	s.awaitCaughtUp("n3")
	s.Kill("n3")
	s.flood(1, "kept")
	if err := s.c.Topics().Delete(t.Context(), "old"); err != nil {
		t.Fatal(err)
	}

	s.fillDisk("n3")
	s.Spawn("n3")
	s.awaitCaughtUp("n3")
	s.checkReadable("n3", "kept", 17)
}

// TestEmptyDevIsSmall: waxwing dev reserves at most 64 MB.
func TestEmptyDevIsSmall(t *testing.T) {
	suite.Need(t, suite.Full)
	d := newCommandLine(t)
	d.dev("--dir", "empty")
	used := int64(0)
	err := filepath.Walk(filepath.Join(d.dir, "empty"), func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			used += info.Sys().(*syscall.Stat_t).Blocks * 512
		}
		return nil
	})
	if err != nil || used == 0 || used > 64e6 {
		t.Errorf("an empty broker takes %d MB: %v", used/1e6, err)
	}
}
