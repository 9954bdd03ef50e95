package integration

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
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/storage/bucket"
	"github.com/waxwing-mq/waxwing/test/harness/archivetest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestAnOldClusterIsArchivedAndThenUploadsOnlyChanges(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.NewSite(t, 0)
		s.Without["n1"] = true
		s.Start("n1")
		for range 3 {
			s.Publish(2)
			s.Rotate()
		}
		s.Without["n1"] = false
		s.Restart()
		s.AwaitComplete()

		index := s.Publish(3)
		time.Sleep(1100 * time.Millisecond)
		if s.Status().Restorable < index {
			t.Errorf("entry %d is not archived after a second: %+v", index, s.Status())
		}
		time.Sleep(archivetest.Keep)
		s.Bucket.TakeCounts()
		time.Sleep(archivetest.Keep)
		if puts, age := s.Bucket.TakeCounts()["put"], s.Metric("waxwing_archive_age_seconds"); puts > 0 || age > 0 {
			t.Errorf("an idle cluster has uploaded %d objects, and its archive is %v s old", puts, age)
		}
		before := s.Objects("segment")
		s.Restart()
		s.Publish(1)
		s.Work(archivetest.Keep / 2)
		if status := s.AwaitComplete(); !status.GapFrom.IsZero() {
			t.Errorf("a restart left a gap: %+v", status)
		}
		wantEachSegmentOnce(t, append(before, s.Objects("segment")...))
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
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartSite(t, 0)
		s.Publish(1) // it leaves at once, and the next second begins
		synctest.Wait()
		body := make([]byte, 1000<<10)
		began := time.Now()
		before := s.Status().Uploaded
		for range 12 {
			rand.Read(body)
			_, err := s.Client.Publish(t.Context(), "orders", client.Record{Body: body})
			s.Check(err)
		}

		time.Sleep(100 * time.Millisecond)
		if s.Status().Uploaded < before+8 || time.Since(began) >= time.Second {
			t.Errorf("%v after 12 MiB, the archive went from entry %d to %+v", time.Since(began), before, s.Status())
		}
		s.AwaitComplete()
	})
}

// The trap: an archive looks healthy, and cannot be restored.
func TestObjectsThatVanishAreNoticedAndReplaced(t *testing.T) {
	suite.Need(t, suite.Full)
	for kind, gap := range map[string]bool{"log": false, "segment": true, "base": true} {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := archivetest.StartSite(t, 0)
				s.Publish(1)
				s.AwaitComplete()
				files := s.Objects(kind)
				if kind == "log" { // one after the base, whose entries the node still has
					files = files[len(files)-1:]
				}

				for _, file := range files {
					s.Check(os.Remove(file))
				}

				time.Sleep(archivetest.Keep / 8) // before the next base is due
				if status := s.AwaitComplete(); status.GapTo.IsZero() == gap {
					t.Errorf("a gap is wanted: %v; the status is %+v", gap, status)
				}
			})
		})
	}
}

func TestFollowersKeepTheLogWhileTheBucketIsDown(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartSite(t, 3)
		s.Bucket.SetFault(archivetest.Down)
		first := s.Publish(1)
		s.Publish(1100) // more than nodes keep anyway
		s.Rotate()
		s.Rotate()
		time.Sleep(10 * time.Second)
		s.Kill(s.Leader().ID)
		status := s.Await("the error", func(s *protocol.ArchiveStatus) bool { return strings.Contains(s.Error, "down") })
		if status.AgeMs < 5000 || status.Restorable >= first {
			t.Errorf("the new leader does not know that entry %d is missing for 10 s: %+v", first, status)
		}

		s.Bucket.SetFault(nil)
		if status := s.AwaitComplete(); !status.GapFrom.IsZero() {
			t.Errorf("there is a gap: %+v", status)
		}

		s.Verify(first)
		for range 2 {
			time.Sleep(5 * time.Second)
			s.Rotate()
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
func erase(s *archivetest.Site) {
	s.T.Helper()
	index, err := admin.New(s.Client).Storage().Erase(s.T.Context())
	s.Check(err)
	s.Await("erasure", func(*protocol.ArchiveStatus) bool {
		return s.Leader().Replica.Members(s.T.Context()).Members[0].Erased >= index
	})
}

// The trap: nobody learns of a gap.
func TestAGapIsReportedAndTheNextBaseEndsIt(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartSite(t, 0)
		erase(s)
		before := s.AwaitComplete()
		if !before.GapFrom.IsZero() {
			t.Fatalf("erasure did not wait for a working bucket: %+v", before)
		}
		s.Bucket.SetFault(archivetest.Down)
		lost := s.Publish(1)
		erase(s)
		open := s.Await("a gap", (*protocol.ArchiveStatus).GapOpen)
		if !open.GapFrom.Equal(before.RestorableTime) || open.Restorable != before.Restorable || open.AgeMs < 15_000 ||
			s.Metric("waxwing_archive_gap_end_seconds") < float64(time.Now().Unix()-2) {
			t.Errorf("the gap is %+v, after %+v", open, before)
		}

		s.Bucket.SetFault(func(_ context.Context, r archivetest.Request) error {
			if r.Is("put", "/base/") {
				return archivetest.ErrDown
			}
			return r.Do()
		})
		s.Work(10 * time.Second)
		s.Restart()
		time.Sleep(time.Second)
		if !s.Status().GapOpen() || s.Status().Restorable != before.Restorable {
			t.Errorf("the log alone has ended the gap: %+v", s.Status())
		}
		s.Bucket.SetFault(nil)
		ended := s.AwaitComplete()
		s.Restart()
		if again := s.AwaitComplete(); ended.GapTo.IsZero() || !again.GapTo.Equal(ended.GapTo) ||
			!again.GapFrom.Equal(open.GapFrom) {
			t.Errorf("the gap is %+v, and after a restart %+v", ended, again)
		}
		if periods := s.Catalog().Periods; len(periods) != 2 || periods[0].Last >= lost || periods[1].First <= lost {
			t.Errorf("entry %d is lost, and the archive has %v", lost, periods)
		}
		time.Sleep(archivetest.Keep)
		if !s.Status().GapFrom.IsZero() {
			t.Errorf("the gap is reported for longer than it is kept: %+v", s.Status())
		}
	})
}

// The trap: an upload hangs for ever. These ignore even their context, as on a mount that hangs.
func TestAHangingBucketDelaysNothing(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartSite(t, 0)
		var hanging atomic.Int32
		hang := func(kind string) {
			s.Bucket.SetFault(func(_ context.Context, r archivetest.Request) error {
				if !strings.Contains(r.Name, kind) {
					return r.Do()
				}
				if r.Verb == "put" {
					hanging.Add(1)
				}
				<-t.Context().Done()
				return archivetest.ErrDown
			})
		}
		hang("/segment/")
		_, err := s.Client.Publish(t.Context(), "removed", client.Record{Body: make([]byte, 100)})
		s.Check(err)
		s.Rotate()
		s.Await("an upload", func(*protocol.ArchiveStatus) bool { return hanging.Load() > 0 })
		index := s.Publish(1)
		time.Sleep(1100 * time.Millisecond)
		if s.Status().Restorable < index {
			t.Errorf("entry %d waits behind a segment: %+v", index, s.Status())
		}
		s.Check(s.Client.Topics().Delete(t.Context(), "removed"))
		began := time.Now()
		erase(s)
		if time.Since(began) > 30*time.Second {
			t.Errorf("the upload has delayed erasure by %v", time.Since(began))
		}

		hang("/")
		s.Publish(1)
		time.Sleep(2 * time.Second)
		began = time.Now()
		s.Publish(10)
		if time.Since(began) > time.Second {
			t.Errorf("publishing took %v", time.Since(began))
		}
		s.Bucket.SetFault(nil)
		s.AwaitComplete()

		hang("/")
		s.Work(archivetest.Keep / 2)
		began = time.Now()
		s.Stop("n1")
		if time.Since(began) > 3*time.Second {
			t.Errorf("the stop took %v", time.Since(began))
		}
	})
}

// The trap: failed uploads cause early deletion.
func TestAFullBucketKeepsWhatItHas(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartSite(t, 0)
		s.Work(archivetest.Keep / 2)
		last := s.AwaitComplete().Restorable
		s.Bucket.SetFault(func(_ context.Context, r archivetest.Request) error {
			if r.Verb == "put" {
				return archivetest.ErrDown
			}
			return r.Do()
		})

		missed := s.Publish(1)
		s.Work(2 * archivetest.Keep)
		if age := s.Metric("waxwing_archive_age_seconds"); age < 2*archivetest.Keep.Seconds()-1 {
			t.Errorf("the age is %v s", age)
		}

		s.Verify(last)
		s.Bucket.SetFault(nil)
		s.AwaitComplete()
		s.Verify(missed + 30)
	})
}

// The trap: objects leak after leader changes. Answers get lost, too, and at first everything is locked.
func TestOnlyWhatRestoresNeedIsKept(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartSite(t, 3)
		first, unlocked := s.Status().Restorable, time.Now().Add(3*archivetest.Keep/2)
		var puts atomic.Int32
		s.Bucket.SetFault(func(_ context.Context, r archivetest.Request) error {
			switch {
			case r.Is("delete", "/base/") && time.Now().Before(unlocked):
				return bucket.ErrLocked
			case r.Verb == "put" && puts.Add(1)%3 == 0:
				return errors.Join(r.Do(), archivetest.ErrDown)
			}
			return r.Do()
		})

		var marks []uint64
		for i := range 12 {
			marks = append(marks, s.Publish(1))
			s.Rotate()
			time.Sleep(time.Duration(i) * 100 * time.Millisecond)
			s.AwaitLeader().Replica.TransferLeadership(t.Context())
			s.Work(archivetest.Keep / 5) // at most 15 s for each mark
			unread := must(s.Catalog().CheckBases(t.Context()))
			s.Check(unread.Err())
			s.Verify(marks[max(i-3, 0)])
			if time.Now().Before(unlocked) {
				s.Verify(first)
			}
		}

		if _, err := s.Catalog().BaseFor(marks[2]); err == nil {
			t.Errorf("entry %d is kept for more than twice as long as it should", marks[2])
		}

		s.Bucket.SetFault(nil)
		time.Sleep(archivetest.Keep / 2)
		s.Publish(1)
		time.Sleep(3 * archivetest.Keep / 2)
		if status := s.AwaitComplete(); !status.GapFrom.IsZero() {
			t.Errorf("there is a gap: %+v", status)
		}
		wantOnlyOneBase(s)
	})
}

// Log time jumps in the same way after a stop, and when most clocks are ahead.
func TestAJumpOfLogTimeDeletesNoBase(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartSite(t, 0)
		first := s.Status().Restorable
		s.Work(archivetest.Keep / 3)
		if bases := s.Objects("base"); len(bases) < 2 {
			t.Fatalf("the bases are %v, want at least two", bases)
		}

		s.Kill("n1")
		time.Sleep(2 * time.Hour)
		s.Start("n1")
		s.Work(archivetest.Keep / 2)
		s.Verify(first)
	})
}

// wantOnlyOneBase checks that the bucket has one base, and nothing that this does not need.
func wantOnlyOneBase(s *archivetest.Site) {
	s.T.Helper()
	bases := s.Objects("base")
	if len(bases) != 1 {
		s.T.Fatalf("the bases are %v", bases)
	}

	file, err := os.Open(bases[0])
	s.Check(err)
	defer file.Close()

	base, err := archive.ReadBase(strings.TrimPrefix(bases[0], s.Folder+"/"), file, s.Leader().Identity.SignerTrust())
	s.Check(err)
	if segments := s.Objects("segment"); len(segments) != len(base.Segments) {
		s.T.Errorf("the base names %d segments, and the bucket has %d", len(base.Segments), len(segments))
	}

	for _, file := range s.Objects("log") {
		if l, _ := archive.ParseLog(file); l.Last <= base.Index {
			s.T.Errorf("%s is older than base %d", file, base.Index)
		}
	}
}

// The trap: LIST is nearly the whole bill.
func TestRequestsDoNotGrowWithTheArchive(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartSite(t, 0)
		measure := func() map[string]int {
			s.Bucket.TakeCounts()
			s.Restart()
			s.Work(archivetest.Keep / 2)
			return s.Bucket.TakeCounts()
		}

		small := measure()
		first := s.Objects("segment")[0]
		folder, name := filepath.Split(first)
		name, writer := archive.CutWriter(name)
		for i := range 2500 { // as leaders that were deposed would have left them
			s.Check(os.Link(first, filepath.Join(folder, fmt.Sprint(name, i, archive.WriterSuffix(writer)))))
		}

		if large := measure(); large["list"] > 2*small["list"] || large["list"] > 100 || large["get"] > 20 ||
			large["listed"] > 1000 {
			t.Errorf("requests went from %v to %v", small, large)
		}

		time.Sleep(2 * archivetest.Keep)
		wantOnlyOneBase(s)
	})
}

func TestALeaderWithoutTheArchiveIsReported(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartSite(t, 3)
		id := s.Followers()[0].ID
		s.Stop(id)
		s.Without[id] = true
		s.Start(id)
		s.Check(admin.New(s.Client).Cluster().TransferLeader(t.Context(), id))
		s.Await("the advice", func(s *protocol.ArchiveStatus) bool { return strings.Contains(s.Error, "on every node") })
	})
}

func TestASkippedEntryIsMarked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartSite(t, 0)
		s.Publish(1)
		s.AwaitComplete()
		index := s.Publish(1)
		s.AwaitComplete()

		entry := func() *archive.Entry {
			for e, err := range s.Catalog().Entries(t.Context(), index-1, index) {
				s.Check(err)
				return e
			}
			panic("the entry is missing")
		}

		e := entry()
		s.Stop("n1")
		logs := s.Objects("log") // a real bad entry is never applied, and so never uploaded
		s.Check(os.Remove(logs[len(logs)-1]))
		dir, err := datadir.Lock(s.DataDir, "n1")
		s.Check(err)
		skipped, err := dir.SkippedEntries()
		s.Check(err)
		s.Check(errors.Join(dir.Skip(skipped, datadir.SkippedEntry{Index: index, Term: e.Term,
			SHA256: fmt.Sprintf("%x", sha256.Sum256(e.Data))}), dir.Close()))
		s.Start("n1")
		s.AwaitComplete()
		if e.Skipped || !entry().Skipped {
			t.Errorf("entry %d is marked before it was skipped, or not after it", index)
		}
	})
}

func TestForgedNamesNeitherStopNorDeleteAnything(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartSite(t, 0)
		first := s.Status().Restorable
		s.Work(archivetest.Keep / 2)
		last, cluster := s.AwaitComplete().Restorable, s.Leader().Replica.View().ClusterID()
		forged := []string{archive.Base{Index: first + 1, From: first + 1, TimeMs: 1, Writer: s.Writer()}.Name(cluster)}

		// So the first base is still needed when it is older than Keep.
		s.Bucket.SetFault(func(_ context.Context, r archivetest.Request) error {
			if r.Is("put", "/base/") {
				return archivetest.ErrDown
			}
			return r.Do()
		})

		for _, name := range forged {
			s.Check(s.Bucket.Bucket.Put(t.Context(), name, strings.NewReader("")))
		}

		s.Work(archivetest.Keep/2 + 6*time.Second)
		if status := s.Status(); status.Restorable < last+10 {
			t.Errorf("archiving has stopped: %+v", status)
		}

		for _, name := range forged {
			s.Check(s.Bucket.Bucket.Delete(t.Context(), name))
		}
		s.Verify(first + 3)
	})
}
