package archiver_test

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
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/lane"
)

// The disk has 512 MiB, of which another file takes a part.
func TestRecordsMoveWhenTheDiskNeedsSpace(t *testing.T) {
	lane.Slow(t)
	disk := t.TempDir()
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "mode=0700,size=512m"); err != nil {
		t.Skipf("a small file system cannot be mounted here: %v", err)
	}
	defer syscall.Unmount(disk, syscall.MNT_DETACH)
	synctest.Test(t, func(t *testing.T) {
		const size = 1_000_000
		s := tiered{newSite(t, 0)}
		s.change = func(o *node.Options) { o.DataDir, o.Storage.GuardBytes = filepath.Join(disk, "data"), 0 }
		s.Start("n1")
		filler, err := os.Create(filepath.Join(disk, "filler"))
		s.check(err)
		defer filler.Close()
		var filled int64
		leave := func(mib int64) {
			time.Sleep(time.Second)
			filled += int64(s.Leader().Log.Space().Free) - mib<<20
			s.check(syscall.Fallocate(int(filler.Fd()), 0, 0, filled))
			time.Sleep(5 * time.Second)
		}
		s.create("a", client.TopicSpec{Tiered: true})
		s.create("week", client.TopicSpec{Tiered: true, LocalAge: 7 * 24 * time.Hour})
		s.write("week", 8, size)
		s.write("a", 40, size)
		if leave(266); s.partition("a").Tier != nil {
			t.Errorf("records have moved from a disk with %+v", s.Leader().Log.Space())
		}
		if leave(246); s.partition("a").Tier == nil || s.partition("a").Tier.End > 25 || s.partition("week").Tier != nil {
			t.Errorf("on a half full disk the tiers are %+v and %+v", s.partition("a").Tier, s.partition("week").Tier)
		}

		s.refuse("tier/")
		leave(100)
		accepted := s.partition("a").Next
		for err == nil {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			if _, err = s.client.Publish(ctx, "a", client.Record{Body: bodyAt("a", accepted, size)}); err == nil {
				accepted++
			}
			cancel()
		}
		space := s.Leader().Log.Space()
		time.Sleep(11 * time.Second) // for the next attempt
		if status := s.tierStatus(); !strings.Contains(err.Error(), "disk") || !space.Short() || accepted < 55 ||
			status.BacklogBytes < 15*size || !strings.Contains(status.Error, "down") {
			t.Fatalf("record %d fails with %v; the disk has %+v, and the tier %+v", accepted, err, space, status)
		}

		s.bucket.set(nil)
		s.until("space", func() bool { return !s.Leader().Log.Space().Short() })
		s.write("a", 150, size) // more than is free
		s.wantRecords("a", 0, accepted+topic.Offset(150))
		s.wantRecords("week", 0, 8)
	})
}
