package integration

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/archivetest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// withSmallDisk runs a node on a disk of 512 MiB. leave lets another file take all but so much of it.
func withSmallDisk(t *testing.T, test func(s archivetest.TieredSite, leave func(mib int64))) {
	suite.Need(t, suite.Full)
	disk := t.TempDir()
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "mode=0700,size=512m"); err != nil {
		t.Skipf("a small file system cannot be mounted here: %v", err)
	}
	defer syscall.Unmount(disk, syscall.MNT_DETACH)

	synctest.Test(t, func(t *testing.T) {
		s := archivetest.TieredSite{Site: archivetest.NewSite(t, 0)}
		s.Change = func(o *node.Options) { o.DataDir, o.Storage.GuardBytes = filepath.Join(disk, "data"), 0 }
		s.Start("n1")
		filler, err := os.Create(filepath.Join(disk, "filler"))
		s.Check(err)
		defer filler.Close()

		var filled int64
		test(s, func(mib int64) {
			time.Sleep(time.Second)
			filled += int64(s.Leader().Log.Space().Free) - mib<<20
			s.Check(syscall.Fallocate(int(filler.Fd()), 0, 0, filled))
			time.Sleep(5 * time.Second)
		})
	})
}

func TestRecordsMoveWhenTheDiskNeedsSpace(t *testing.T) {
	withSmallDisk(t, func(s archivetest.TieredSite, leave func(mib int64)) {
		const size = 1_000_000
		t := s.T
		s.Create("a", client.TopicSpec{Tiered: true})
		s.Create("week", client.TopicSpec{Tiered: true, LocalAge: 7 * 24 * time.Hour})
		s.Write("week", 8, size)
		s.Write("a", 40, size)
		leave(266)
		if s.Partition("a").Tier != nil {
			t.Errorf("records have moved from a disk with %+v", s.Leader().Log.Space())
		}
		leave(246)
		if s.Partition("a").Tier == nil || s.Partition("a").Tier.End > 32 || s.Partition("week").Tier != nil {
			t.Errorf("on a half full disk the tiers are %+v and %+v", s.Partition("a").Tier, s.Partition("week").Tier)
		}

		s.Refuse("tier/")
		leave(100)
		accepted := s.Partition("a").Next
		var err error
		for err == nil {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			if _, err = s.Client.Publish(ctx, "a", client.Record{Body: archivetest.BodyAt("a", accepted, size)}); err == nil {
				accepted++
			}
			cancel()
		}
		space := s.Leader().Log.Space()
		time.Sleep(11 * time.Second) // for the next attempt
		if status := s.TierStatus(); !strings.Contains(err.Error(), "disk") || !space.Short() || accepted < 55 ||
			status.BacklogBytes < 15*size || !strings.Contains(status.Error, "down") {
			t.Fatalf("record %d fails with %v; the disk has %+v, and the tier %+v", accepted, err, space, status)
		}

		s.Bucket.SetFault(nil)
		s.Until("space", func() bool { return !s.Leader().Log.Space().Short() })
		s.Write("a", 150, size) // more than is free
		s.WantRecords("a", 0, accepted+topic.Offset(150))
		s.WantRecords("week", 0, 8)
	})
}

// A publish waits only 10 s for space, and a round takes longer here.
func TestPublishersThatOutrunTheBucketAreSlowedAndNotRefused(t *testing.T) {
	withSmallDisk(t, func(s archivetest.TieredSite, leave func(mib int64)) {
		const size, records = 1_000_000, 250
		s.Create("a", client.TopicSpec{Tiered: true})
		leave(250)
		s.Bucket.SetFault(func(ctx context.Context, r archivetest.Request) error {
			if r.Is("put", "tier/") {
				tick.Pause(ctx, 8*time.Second)
			}
			return r.Do()
		})

		for range records {
			s.Write("a", 1, size)
			time.Sleep(50 * time.Millisecond)
		}

		if p := s.Partition("a"); p.Local() < records/3 {
			s.T.Errorf("only %d records have moved", p.Local())
		}
	})
}
