package deletedtopic

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster/archive"
)

// TestFailedRestoreLeavesNothingBehind lets a restore fail in four ways, and then succeed.
func TestFailedRestoreLeavesNothingBehind(t *testing.T) {
	const topicBytes = 64 << 20
	s := newSite(t, 1)
	s.MountTmpfs("data-n1", diskBytes)
	s.MountTmpfs("scratch", 16<<20)

	// The archive begins after the records, so its segment objects have their only copy.
	s.Set(nil)
	s.start(client.TopicSpec{})
	s.publish(topicBytes / bodyBytes)
	records := s.read(orders)

	s.Kill("n1")
	s.Set(s.archive)
	s.Start("n1")
	s.awaitArchived()

	segments, err := filepath.Glob(s.File("bucket/" + archive.SegmentPrefix("*") + "*"))
	must(t, err)
	object := segments[len(segments)/2]
	intact, err := os.ReadFile(object)
	must(t, err)

	must(t, s.admin.Topics().Delete(t.Context(), orders))

	changed := slices.Clone(intact)
	changed[len(changed)/2] ^= 1
	must(t, os.WriteFile(object, changed, 0o600))
	s.checkRestoreFails(filepath.Base(object))

	must(t, os.Remove(object))
	s.checkRestoreFails(filepath.Base(object) + ".*does not exist")
	must(t, os.WriteFile(object, intact, 0o600))

	filler := s.fillDisk("scratch", 64<<10)
	s.checkRestoreFails("no space left.*--scratch")
	must(t, filler.Close())

	// The dropped imports leave the disk by themselves. Free space would not show it, as the raft log varies in size.
	s.await("the node to delete its segments", func() bool {
		const alwaysKept = 4 // the two newest sealed segments, the active one, and the next
		left, err := os.ReadDir(s.File("data-n1/storage/segments"))
		must(t, err)

		return len(left) <= alwaysKept
	})

	// After the erasure, no more space will become free.
	s.erase()

	// The topic would fit, but not above the node's guard. Other topics must not notice.
	filler = s.fillDisk("data-n1", topicBytes+32<<20)
	neighbour := s.startNeighbour()
	s.checkRestoreFails("disk has .* free")
	neighbour.stop()
	must(t, filler.Close())

	must(t, s.spawnRestore(s.Address("n1").Client).Wait())
	s.checkRecords(records)
	s.checkNoLeftovers()
}

// checkRestoreFails runs the command, whose error must match a regular expression.
func (s *site) checkRestoreFails(pattern string) {
	s.t.Helper()
	command := s.spawnRestore(s.Address("n1").Client)
	err := command.Wait()
	s.t.Log(command.Log())
	if err == nil || !regexp.MustCompile("(?s)"+pattern).MatchString(command.Log()) {
		s.t.Fatalf("the command ends with %v, want an error that matches %q", err, pattern)
	}

	s.checkInvisible()
	s.checkNoLeftovers()
}

// fillDisk leaves only so many bytes free in a folder, until the returned file is closed. The file has no name.
func (s *site) fillDisk(folder string, leftBytes int64) *os.File {
	filler, err := os.CreateTemp(s.File(folder), "")
	must(s.t, err)
	s.t.Cleanup(func() { filler.Close() })

	must(s.t, os.Remove(filler.Name()))
	must(s.t, syscall.Fallocate(int(filler.Fd()), 0, 0, s.freeBytes(folder)-leftBytes))

	return filler
}

func (s *site) freeBytes(folder string) int64 {
	var disk syscall.Statfs_t
	must(s.t, syscall.Statfs(s.File(folder), &disk))

	return int64(disk.Bavail) * int64(disk.Bsize)
}
