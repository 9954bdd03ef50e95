package archiver_test

import (
	"context"
	"crypto/rand"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/internal/archive"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/lane"
)

func TestANewRecipientAloneCanRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 0)
		s.work(keep / 2)
		s.bucket.set(down)
		s.publish(1)
		s.newKey()
		s.restart()
		s.publish(1)
		s.bucket.set(nil)
		time.Sleep(3 * time.Second)
		if status := s.awaitComplete(); !status.GapFrom.IsZero() {
			t.Errorf("there is a gap: %+v", status)
		}

		time.Sleep(3 * keep / 2)
		s.awaitComplete()
		s.wantOnlyOneBase()
	})
}

// As with SPIRE, whose roots last a day.
func TestRootsMayChangeFasterThanKeep(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 0)
		first := s.status().Restorable
		for range 5 {
			old, next := s.PKI.RootsPEM(), identitytest.New(t)
			issued := next.Broker("n1")
			s.PKI.Save("n1", issued)
			for _, roots := range [][]byte{append(old, next.RootsPEM()...), next.RootsPEM()} {
				s.setRoots(roots)
				time.Sleep(3 * time.Second)
			}

			s.PKI.Authority = next.Authority
			s.awaitComplete() // with the new root alone
			time.Sleep(keep / 4)
			if status := s.status(); status.Error != "" || !status.GapFrom.IsZero() {
				t.Fatalf("the status is %+v", status)
			}
		}

		if _, err := s.catalog().BaseFor(first); err == nil {
			t.Errorf("entry %d is kept for too long", first)
		}

		time.Sleep(keep)
		s.wantOnlyOneBase()
	})
}

func TestNodesWithOtherSettingsAreReported(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 3)
		id := s.Followers()[0].ID
		for what, change := range map[string]func(*node.Options){
			"none":       func(o *node.Options) { o.Replica.Archive = nil },
			"keep":       func(o *node.Options) { o.Replica.Archive.Keep *= 2 },
			"url":        func(o *node.Options) { o.Replica.Archive.URL = "s3://other" },
			"recipients": func(o *node.Options) { o.Replica.Archive.Recipients = nil },
		} {
			for _, s.change = range []func(*node.Options){change, nil} {
				s.Stop(id)
				s.Start(id)
				s.await(what, func(status *protocol.ArchiveStatus) bool {
					return strings.Contains(status.Error, "node "+id) == (s.change != nil)
				})
			}
		}
	})
}

func (s *site) forge(names ...string) {
	for _, name := range names {
		s.check(s.bucket.Bucket.Put(s.t.Context(), name, strings.NewReader("")))
		s.check(os.Chtimes(filepath.Join(s.folder, name), time.Time{}, time.Now()))
	}
	s.forged = append(s.forged, names...)
}

func TestForgedNamesReplaceNoUploads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 0)
		uploaded, cluster := s.status().Uploaded, s.Leader().Replica.View().ClusterID()
		s.bucket.set(down)
		last := s.publish(5)
		ms := s.Leader().Replica.View().TimeMs()
		s.forge(archive.Log{First: uploaded + 1, Last: last, TimeMs: ms, Writer: s.writer()}.Name(cluster))
		s.restart()
		s.bucket.set(nil)
		s.awaitComplete()

		s.bucket.set(down)
		last = s.publish(5)
		s.forge(archive.Base{Index: last, From: last, TimeMs: ms, Writer: s.writer()}.Name(cluster))
		s.restart()
		s.bucket.set(nil)
		if status := s.awaitComplete(); !status.GapFrom.IsZero() {
			t.Errorf("there is a gap: %+v", status)
		}
		s.verify(last - 1)
	})
}

func TestAForgedNameKeepsNothingFromBeingDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 0)
		s.forge(archive.Base{Index: 1, From: 1, TimeMs: 1 << 45}.Name(s.Leader().Replica.View().ClusterID()))
		s.publish(1)
		time.Sleep(3 * keep / 2)
		s.awaitComplete()
		s.wantOnlyOneBase()
	})
}

func TestAnIdleClusterForgetsWhatItsNodesHaveDeleted(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 0)
		s.check(s.client.Topics().Delete(t.Context(), "orders"))
		time.Sleep(keep / 2)
		deleted := s.objects("segment")
		for _, name := range []string{"a", "b"} { // the node deletes the segment only after the second base
			_, err := s.client.Topics().Create(t.Context(), name, client.TopicSpec{})
			s.check(err)
			time.Sleep(keep / 2)
		}

		time.Sleep(3 * keep)
		s.bucket.take()
		time.Sleep(keep)
		files, puts := s.objects("segment"), s.bucket.take()["put"]
		if slices.Contains(files, deleted[len(deleted)-1]) || puts > 0 {
			t.Errorf("%d uploads in the last minute; the bucket has %v", puts, files)
		}
	})
}

// Each upload that hangs in the kernel is left behind, and another one begins.
func TestHangingUploadsHoldNoEntries(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 0)
		s.bucket.set(func(_ context.Context, r request) error {
			if r.is("put", "/log/") {
				<-t.Context().Done()
			}
			return r.do()
		})

		body := make([]byte, 1000<<10)
		for range 9 {
			rand.Read(body)
			_, err := s.client.Publish(t.Context(), "orders", client.Record{Body: body})
			s.check(err)
		}

		heapAfter := func(d time.Duration) int64 {
			time.Sleep(d)
			var m runtime.MemStats
			runtime.GC()
			runtime.ReadMemStats(&m)
			return int64(m.HeapAlloc)
		}

		if before, after := heapAfter(3*time.Minute), heapAfter(8*time.Minute); after-before > 16<<20 {
			t.Errorf("the heap has grown from %d to %d MiB", before>>20, after>>20)
		}
	})
}

// Retention rewrites a segment during each upload.
func TestABaseEndsOnAShortDisk(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 0)
		guard := s.Leader().Log.Space().Free / 5 * 4
		s.change = func(o *node.Options) { o.Storage.GuardBytes, o.Replica.RetainEvery = guard, time.Second }
		_, err := s.client.Topics().Create(t.Context(), "passing", client.TopicSpec{MaxRecords: 8})
		s.check(err)
		s.restart()

		s.bucket.set(func(ctx context.Context, r request) error {
			if r.is("put", "/segment/") && !tick.Pause(ctx, 2500*time.Millisecond) {
				return context.Cause(ctx)
			}
			return r.do()
		})

		var steady uint64
		for i := range 24 {
			_, err := s.client.Publish(t.Context(), "passing", client.Record{Body: []byte("a record")})
			s.check(err)
			s.rotate()
			time.Sleep(3 * time.Second)
			if i == 12 {
				steady = s.status().Uploaded
			}
		}

		if status := s.status(); status.Base < steady {
			t.Errorf("there is no base since entry %d: %+v", steady, status)
		}

		s.bucket.set(nil)
		s.awaitComplete()
	})
}
