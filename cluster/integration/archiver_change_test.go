package integration

import (
	"context"
	"crypto/rand"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/archivetest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestANewRecipientAloneCanRestore(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartSite(t, 0)
		s.Work(archivetest.Keep / 2)
		s.Bucket.SetFault(archivetest.Down)
		s.Publish(1)
		s.NewKey()
		s.Restart()
		s.Publish(1)
		s.Bucket.SetFault(nil)
		time.Sleep(3 * time.Second)
		if status := s.AwaitComplete(); !status.GapFrom.IsZero() {
			t.Errorf("there is a gap: %+v", status)
		}

		time.Sleep(3 * archivetest.Keep / 2)
		s.AwaitComplete()
		wantOnlyOneBase(s)
	})
}

// As with SPIRE, whose roots last a day.
func TestRootsMayChangeFasterThanKeep(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartSite(t, 0)
		first := s.Status().Restorable
		for range 5 {
			old, next := s.PKI.RootsPEM(), identitytest.New(t)
			issued := next.Broker("n1")
			s.PKI.Save("n1", issued)
			for _, roots := range [][]byte{append(old, next.RootsPEM()...), next.RootsPEM()} {
				s.SetRoots(roots)
				time.Sleep(3 * time.Second)
			}

			s.PKI.Authority = next.Authority
			s.AwaitComplete() // with the new root alone
			time.Sleep(archivetest.Keep / 4)
			if status := s.Status(); status.Error != "" || !status.GapFrom.IsZero() {
				t.Fatalf("the status is %+v", status)
			}
		}

		if _, err := s.Catalog().BaseFor(first); err == nil {
			t.Errorf("entry %d is kept for too long", first)
		}

		time.Sleep(archivetest.Keep)
		wantOnlyOneBase(s)
	})
}

func TestNodesWithOtherSettingsAreReported(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartSite(t, 3)
		id := s.Followers()[0].ID
		for what, change := range map[string]func(*node.Options){
			"none":       func(o *node.Options) { o.Replica.Archive = nil },
			"keep":       func(o *node.Options) { o.Replica.Archive.Keep *= 2 },
			"url":        func(o *node.Options) { o.Replica.Archive.URL = "s3://other" },
			"recipients": func(o *node.Options) { o.Replica.Archive.Recipients = nil },
		} {
			for _, s.Change = range []func(*node.Options){change, nil} {
				s.Stop(id)
				s.Start(id)
				s.Await(what, func(status *protocol.ArchiveStatus) bool {
					return strings.Contains(status.Error, "node "+id) == (s.Change != nil)
				})
			}
		}
	})
}

func TestForgedNamesReplaceNoUploads(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartSite(t, 0)
		uploaded, cluster := s.Status().Uploaded, s.Leader().Replica.View().ClusterID()
		s.Bucket.SetFault(archivetest.Down)
		last := s.Publish(5)
		ms := s.Leader().Replica.View().TimeMs()
		s.Forge(archive.Log{First: uploaded + 1, Last: last, TimeMs: ms, Writer: s.Writer()}.Name(cluster))
		s.Restart()
		s.Bucket.SetFault(nil)
		s.AwaitComplete()

		s.Bucket.SetFault(archivetest.Down)
		last = s.Publish(5)
		s.Forge(archive.Base{Index: last, From: last, TimeMs: ms, Writer: s.Writer()}.Name(cluster))
		s.Restart()
		s.Bucket.SetFault(nil)
		if status := s.AwaitComplete(); !status.GapFrom.IsZero() {
			t.Errorf("there is a gap: %+v", status)
		}
		s.Verify(last - 1)
	})
}

func TestAForgedNameKeepsNothingFromBeingDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartSite(t, 0)
		s.Forge(archive.Base{Index: 1, From: 1, TimeMs: 1 << 45}.Name(s.Leader().Replica.View().ClusterID()))
		s.Publish(1)
		time.Sleep(3 * archivetest.Keep / 2)
		s.AwaitComplete()
		wantOnlyOneBase(s)
	})
}

func TestAnIdleClusterForgetsWhatItsNodesHaveDeleted(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartSite(t, 0)
		s.Check(s.Client.Topics().Delete(t.Context(), "orders"))
		time.Sleep(archivetest.Keep / 2)
		deleted := s.Objects("segment")
		for _, name := range []string{"a", "b"} { // the node deletes the segment only after the second base
			_, err := s.Client.Topics().Create(t.Context(), name, client.TopicSpec{})
			s.Check(err)
			time.Sleep(archivetest.Keep / 2)
		}

		time.Sleep(3 * archivetest.Keep)
		s.Bucket.TakeCounts()
		time.Sleep(archivetest.Keep)
		files, puts := s.Objects("segment"), s.Bucket.TakeCounts()["put"]
		if slices.Contains(files, deleted[len(deleted)-1]) || puts > 0 {
			t.Errorf("%d uploads in the last minute; the bucket has %v", puts, files)
		}
	})
}

// Each upload that hangs in the kernel is left behind, and another one begins.
func TestHangingUploadsHoldNoEntries(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartSite(t, 0)
		s.Bucket.SetFault(func(_ context.Context, r archivetest.Request) error {
			if r.Is("put", "/log/") {
				<-t.Context().Done()
			}
			return r.Do()
		})

		body := make([]byte, 1000<<10)
		for range 9 {
			rand.Read(body)
			_, err := s.Client.Publish(t.Context(), "orders", client.Record{Body: body})
			s.Check(err)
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
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartSite(t, 0)
		guard := s.Leader().Log.Space().Free / 5 * 4
		s.Change = func(o *node.Options) { o.Storage.GuardBytes, o.Replica.RetainEvery = guard, time.Second }
		_, err := s.Client.Topics().Create(t.Context(), "passing", client.TopicSpec{MaxRecords: 8})
		s.Check(err)
		s.Restart()

		s.Bucket.SetFault(func(ctx context.Context, r archivetest.Request) error {
			if r.Is("put", "/segment/") && !tick.Pause(ctx, 2500*time.Millisecond) {
				return context.Cause(ctx)
			}
			return r.Do()
		})

		var steady uint64
		for i := range 24 {
			_, err := s.Client.Publish(t.Context(), "passing", client.Record{Body: []byte("a record")})
			s.Check(err)
			s.Rotate()
			time.Sleep(3 * time.Second)
			if i == 12 {
				steady = s.Status().Uploaded
			}
		}

		if status := s.Status(); status.Base < steady {
			t.Errorf("there is no base since entry %d: %+v", steady, status)
		}

		s.Bucket.SetFault(nil)
		s.AwaitComplete()
	})
}
