package archiver_test

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/internal/archive"
	"github.com/waxwing-mq/waxwing/internal/bucket"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/lane"
)

func TestAnOldClusterIsArchivedAndThenUploadsOnlyChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, 0)
		s.without["n1"] = true
		s.Start("n1")
		for range 3 {
			s.publish(2)
			s.rotate()
		}
		s.without["n1"] = false
		s.restart()
		s.awaitComplete()

		index := s.publish(3)
		time.Sleep(1100 * time.Millisecond)
		if s.status().Restorable < index {
			t.Errorf("entry %d is not archived after a second: %+v", index, s.status())
		}
		time.Sleep(keep)
		s.bucket.take()
		time.Sleep(keep)
		if puts, age := s.bucket.take()["put"], s.metric("waxwing_archive_age_seconds"); puts > 0 || age > 0 {
			t.Errorf("an idle cluster has uploaded %d objects, and its archive is %v s old", puts, age)
		}
		before := s.objects("segment")
		s.restart()
		s.publish(1)
		s.work(keep / 2)
		if status := s.awaitComplete(); !status.GapFrom.IsZero() {
			t.Errorf("a restart left a gap: %+v", status)
		}
		wantEachSegmentOnce(t, append(before, s.objects("segment")...))
	})
}

func wantEachSegmentOnce(t *testing.T, files []string) {
	t.Helper()
	seen := map[string]string{}
	for _, file := range files {
		id, _, _ := archive.ParseSegment(file)
		if other := seen[id.String()]; other != "" && other != file {
			t.Errorf("segment %s is stored as %s and as %s", id, other, file)
		}
		seen[id.String()] = file
	}
}

func TestAFullLogObjectDoesNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 0)
		s.publish(1) // it leaves at once, and the next second begins
		synctest.Wait()
		body := make([]byte, 1000<<10)
		began := time.Now()
		before := s.status().Uploaded
		for range 12 {
			rand.Read(body)
			_, err := s.client.Publish(t.Context(), "orders", client.Record{Body: body})
			s.check(err)
		}

		time.Sleep(100 * time.Millisecond)
		if s.status().Uploaded < before+8 || time.Since(began) >= time.Second {
			t.Errorf("%v after 12 MiB, the archive went from entry %d to %+v", time.Since(began), before, s.status())
		}
		s.awaitComplete()
	})
}

// The trap: an archive looks healthy, and cannot be restored.
func TestObjectsThatVanishAreNoticedAndReplaced(t *testing.T) {
	lane.Slow(t)
	for kind, gap := range map[string]bool{"log": false, "segment": true, "base": true} {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := startSite(t, 0)
				s.publish(1)
				s.awaitComplete()
				files := s.objects(kind)
				if kind == "log" { // one after the base, whose entries the node still has
					files = files[len(files)-1:]
				}

				for _, file := range files {
					s.check(os.Remove(file))
				}

				time.Sleep(keep / 8) // before the next base is due
				if status := s.awaitComplete(); status.GapTo.IsZero() == gap {
					t.Errorf("a gap is wanted: %v; the status is %+v", gap, status)
				}
			})
		})
	}
}

func TestFollowersKeepTheLogWhileTheBucketIsDown(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 3)
		s.bucket.set(down)
		first := s.publish(1)
		s.publish(1100) // more than nodes keep anyway
		s.rotate()
		s.rotate()
		time.Sleep(10 * time.Second)
		s.Kill(s.Leader().ID)
		status := s.await("the error", func(s *protocol.ArchiveStatus) bool { return strings.Contains(s.Error, "down") })
		if status.AgeMs < 5000 || status.Restorable >= first {
			t.Errorf("the new leader does not know that entry %d is missing for 10 s: %+v", first, status)
		}

		s.bucket.set(nil)
		if status := s.awaitComplete(); !status.GapFrom.IsZero() {
			t.Errorf("there is a gap: %+v", status)
		}

		s.verify(first)
		for range 2 {
			time.Sleep(5 * time.Second)
			s.rotate()
		}

		time.Sleep(time.Second)
		for id, n := range s.Nodes {
			if oldest := n.Replica.Status().First; oldest <= first {
				t.Errorf("%s still keeps its log from entry %d on", id, oldest)
			}
		}
	})
}

// erase returns when deleted records have left the disk of the leader.
func (s *site) erase() {
	s.t.Helper()
	index, err := s.client.Storage().Erase(s.t.Context())
	s.check(err)
	s.await("erasure", func(*protocol.ArchiveStatus) bool {
		return s.Leader().Replica.Members(s.t.Context()).Members[0].Erased >= index
	})
}

// The trap: nobody learns of a gap.
func TestAGapIsReportedAndTheNextBaseEndsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 0)
		s.erase()
		before := s.awaitComplete()
		if !before.GapFrom.IsZero() {
			t.Fatalf("erasure did not wait for a working bucket: %+v", before)
		}
		s.bucket.set(down)
		lost := s.publish(1)
		s.erase()
		open := s.await("a gap", (*protocol.ArchiveStatus).GapOpen)
		if !open.GapFrom.Equal(before.RestorableTime) || open.Restorable != before.Restorable || open.AgeMs < 15_000 ||
			s.metric("waxwing_archive_gap_end_seconds") < float64(time.Now().Unix()-2) {
			t.Errorf("the gap is %+v, after %+v", open, before)
		}

		s.bucket.set(func(_ context.Context, r request) error {
			if r.is("put", "/base/") {
				return errDown
			}
			return r.do()
		})
		s.work(10 * time.Second)
		s.restart()
		time.Sleep(time.Second)
		if !s.status().GapOpen() || s.status().Restorable != before.Restorable {
			t.Errorf("the log alone has ended the gap: %+v", s.status())
		}
		s.bucket.set(nil)
		ended := s.awaitComplete()
		s.restart()
		if again := s.awaitComplete(); ended.GapTo.IsZero() || !again.GapTo.Equal(ended.GapTo) ||
			!again.GapFrom.Equal(open.GapFrom) {
			t.Errorf("the gap is %+v, and after a restart %+v", ended, again)
		}
		if periods := s.catalog().Periods; len(periods) != 2 || periods[0].Last >= lost || periods[1].First <= lost {
			t.Errorf("entry %d is lost, and the archive has %v", lost, periods)
		}
		time.Sleep(keep)
		if !s.status().GapFrom.IsZero() {
			t.Errorf("the gap is reported for longer than it is kept: %+v", s.status())
		}
	})
}

// The trap: an upload hangs for ever. These ignore even their context, as on a mount that hangs.
func TestAHangingBucketDelaysNothing(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 0)
		var hanging atomic.Int32
		hang := func(kind string) {
			s.bucket.set(func(_ context.Context, r request) error {
				if !strings.Contains(r.name, kind) {
					return r.do()
				}
				if r.verb == "put" {
					hanging.Add(1)
				}
				<-t.Context().Done()
				return errDown
			})
		}
		hang("/segment/")
		_, err := s.client.Publish(t.Context(), "removed", client.Record{Body: make([]byte, 100)})
		s.check(err)
		s.rotate()
		s.await("an upload", func(*protocol.ArchiveStatus) bool { return hanging.Load() > 0 })
		index := s.publish(1)
		time.Sleep(1100 * time.Millisecond)
		if s.status().Restorable < index {
			t.Errorf("entry %d waits behind a segment: %+v", index, s.status())
		}
		s.check(s.client.Topics().Delete(t.Context(), "removed"))
		began := time.Now()
		s.erase()
		if time.Since(began) > 30*time.Second {
			t.Errorf("the upload has delayed erasure by %v", time.Since(began))
		}

		hang("/")
		s.publish(1)
		time.Sleep(2 * time.Second)
		began = time.Now()
		s.publish(10)
		if time.Since(began) > time.Second {
			t.Errorf("publishing took %v", time.Since(began))
		}
		s.bucket.set(nil)
		s.awaitComplete()

		hang("/")
		s.work(keep / 2)
		began = time.Now()
		s.Stop("n1")
		if time.Since(began) > 3*time.Second {
			t.Errorf("the stop took %v", time.Since(began))
		}
	})
}

// The trap: failed uploads cause early deletion.
func TestAFullBucketKeepsWhatItHas(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 0)
		s.work(keep / 2)
		last := s.awaitComplete().Restorable
		s.bucket.set(func(_ context.Context, r request) error {
			if r.verb == "put" {
				return errDown
			}
			return r.do()
		})

		missed := s.publish(1)
		s.work(2 * keep)
		if age := s.metric("waxwing_archive_age_seconds"); age < 2*keep.Seconds()-1 {
			t.Errorf("the age is %v s", age)
		}

		s.verify(last)
		s.bucket.set(nil)
		s.awaitComplete()
		s.verify(missed + 30)
	})
}

// The trap: objects leak after leader changes. Answers get lost, too, and at first everything is locked.
func TestOnlyWhatRestoresNeedIsKept(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 3)
		first, unlocked := s.status().Restorable, time.Now().Add(3*keep/2)
		var puts atomic.Int32
		s.bucket.set(func(_ context.Context, r request) error {
			switch {
			case r.is("delete", "/base/") && time.Now().Before(unlocked):
				return bucket.ErrLocked
			case r.verb == "put" && puts.Add(1)%3 == 0:
				return errors.Join(r.do(), errDown)
			}
			return r.do()
		})

		var marks []uint64
		for i := range 12 {
			marks = append(marks, s.publish(1))
			s.rotate()
			time.Sleep(time.Duration(i) * 100 * time.Millisecond)
			s.AwaitLeader().Replica.TransferLeadership(t.Context())
			s.work(keep / 5) // at most 15 s for each mark
			s.check(s.catalog().CheckBases(t.Context()))
			s.verify(marks[max(i-3, 0)])
			if time.Now().Before(unlocked) {
				s.verify(first)
			}
		}

		if _, err := s.catalog().BaseFor(marks[2]); err == nil {
			t.Errorf("entry %d is kept for more than twice as long as it should", marks[2])
		}

		s.bucket.set(nil)
		time.Sleep(keep / 2)
		s.publish(1)
		time.Sleep(3 * keep / 2)
		if status := s.awaitComplete(); !status.GapFrom.IsZero() {
			t.Errorf("there is a gap: %+v", status)
		}
		s.wantOnlyOneBase()
	})
}

// wantOnlyOneBase checks that the bucket has one base, and nothing that this does not need.
func (s *site) wantOnlyOneBase() {
	s.t.Helper()
	bases := s.objects("base")
	if len(bases) != 1 {
		s.t.Fatalf("the bases are %v", bases)
	}

	file, err := os.Open(bases[0])
	s.check(err)
	defer file.Close()

	base, err := archive.ReadBase(strings.TrimPrefix(bases[0], s.folder+"/"), file, s.Leader().Identity.SignerTrust())
	s.check(err)
	if segments := s.objects("segment"); len(segments) != len(base.Segments) {
		s.t.Errorf("the base names %d segments, and the bucket has %d", len(base.Segments), len(segments))
	}

	for _, file := range s.objects("log") {
		if l, _ := archive.ParseLog(file); l.Last <= base.Index {
			s.t.Errorf("%s is older than base %d", file, base.Index)
		}
	}
}

// The trap: LIST is nearly the whole bill.
func TestRequestsDoNotGrowWithTheArchive(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 0)
		measure := func() map[string]int {
			s.bucket.take()
			s.restart()
			s.work(keep / 2)
			return s.bucket.take()
		}

		small := measure()
		first := s.objects("segment")[0]
		folder, name := filepath.Split(first)
		name, writer := archive.CutWriter(name)
		for i := range 2500 { // as leaders that were deposed would have left them
			s.check(os.Link(first, filepath.Join(folder, fmt.Sprint(name, i, archive.WriterSuffix(writer)))))
		}

		if large := measure(); large["list"] > 2*small["list"] || large["list"] > 100 || large["get"] > 20 ||
			large["listed"] > 1000 {
			t.Errorf("requests went from %v to %v", small, large)
		}

		time.Sleep(2 * keep)
		s.wantOnlyOneBase()
	})
}

func TestALeaderWithoutTheArchiveIsReported(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 3)
		id := s.Followers()[0].ID
		s.Stop(id)
		s.without[id] = true
		s.Start(id)
		s.check(s.client.Cluster().TransferLeader(t.Context(), id))
		s.await("the advice", func(s *protocol.ArchiveStatus) bool { return strings.Contains(s.Error, "on every node") })
	})
}

func TestASkippedEntryIsMarked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 0)
		s.publish(1)
		s.awaitComplete()
		index := s.publish(1)
		s.awaitComplete()

		entry := func() *archive.Entry {
			for e, err := range s.catalog().Entries(t.Context(), index-1, index) {
				s.check(err)
				return e
			}
			panic("the entry is missing")
		}

		e := entry()
		s.Stop("n1")
		logs := s.objects("log") // a real bad entry is never applied, and so never uploaded
		s.check(os.Remove(logs[len(logs)-1]))
		dir, err := datadir.Lock(s.data, "n1")
		s.check(err)
		skipped, err := dir.SkippedEntries()
		s.check(err)
		s.check(errors.Join(dir.Skip(skipped, datadir.SkippedEntry{Index: index, Term: e.Term,
			SHA256: fmt.Sprintf("%x", sha256.Sum256(e.Data))}), dir.Close()))
		s.Start("n1")
		s.awaitComplete()
		if e.Skipped || !entry().Skipped {
			t.Errorf("entry %d is marked before it was skipped, or not after it", index)
		}
	})
}

func TestForgedNamesNeitherStopNorDeleteAnything(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 0)
		first := s.status().Restorable
		s.work(keep / 2)
		last, cluster := s.awaitComplete().Restorable, s.Leader().Replica.View().ClusterID()
		forged := []string{archive.Base{Index: first + 1, From: first + 1, TimeMs: 1, Writer: s.writer()}.Name(cluster)}

		s.bucket.set(func(_ context.Context, r request) error { // so the first base is needed when it is older than keep
			if r.is("put", "/base/") {
				return errDown
			}
			return r.do()
		})

		for _, name := range forged {
			s.check(s.bucket.Bucket.Put(t.Context(), name, strings.NewReader("")))
		}

		s.work(keep/2 + 6*time.Second)
		if status := s.status(); status.Restorable < last+10 {
			t.Errorf("archiving has stopped: %+v", status)
		}

		for _, name := range forged {
			s.check(s.bucket.Bucket.Delete(t.Context(), name))
		}
		s.verify(first + 3)
	})
}
