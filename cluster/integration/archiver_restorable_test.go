package integration

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/storage/bucket"
	"github.com/waxwing-mq/waxwing/test/harness/archivetest"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// The node and its copy do not see each other's objects, as if both were running.
func TestTheHistoriesOfANodeAndItsCopyAreNotMixed(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartSite(t, 0)
		s.Stop("n1")
		data := t.TempDir()
		bucket := t.TempDir()
		both := t.TempDir()
		s.Check(errors.Join(os.CopyFS(data, os.DirFS(s.DataDir)), os.CopyFS(bucket, os.DirFS(s.Folder))))
		var digests []string

		for _, records := range []int{6, 3} {
			s.Check(errors.Join(os.RemoveAll(s.DataDir), os.RemoveAll(s.Folder), os.CopyFS(s.DataDir, os.DirFS(data)),
				os.CopyFS(s.Folder, os.DirFS(bucket))))
			s.Client = nil
			s.Start("n1")
			for range records {
				s.Publish(1)
				time.Sleep(time.Second)
			}

			o := recovery.ArchiveOptions{Index: s.AwaitComplete().Restorable, Catalog: s.Catalog()}
			report, err := recovery.VerifyArchive(t.Context(), o)
			s.Check(err)
			digests = append(digests, report.Digest)
			if records == 6 {
				s.Stop("n1")
				s.Check(os.CopyFS(both, os.DirFS(s.Folder)))
			}
		}

		files, err := filepath.Glob(filepath.Join(both, "*", "*", "*"))
		s.Check(err)
		for _, file := range files {
			s.Check(os.Rename(file, s.Folder+strings.TrimPrefix(file, both)))
		}

		c := s.Catalog()
		_, err = recovery.VerifyArchive(t.Context(), recovery.ArchiveOptions{Catalog: c, Index: c.Newest})
		choices := regexp.MustCompile(`--history (\w+)`).FindAllStringSubmatch(fmt.Sprint(err), -1)
		if !errors.Is(err, archive.ErrHistories) || len(choices) != 2 {
			t.Fatalf("got %v, want two histories", err)
		}

		for i, choice := range choices {
			chosen, err := c.Choose(t.Context(), choice[1])
			s.Check(err)
			report, err := recovery.VerifyArchive(t.Context(), recovery.ArchiveOptions{Catalog: chosen, Index: chosen.Newest})
			if err != nil || report.Digest != digests[i] {
				t.Errorf("history %d: got %+v, %v; want the digest %s", i, report, err, digests[i])
			}
		}
	})
}

func revoke(s *archivetest.Site, r admin.Revocation) {
	s.T.Helper()
	_, err := admin.New(s.Client).Revocations().Add(s.T.Context(), r, admin.RevokeOptions{Force: true})
	s.Check(err)
}

// rekey gives n1 a new key, and returns the old one.
func rekey(s *archivetest.Site) string {
	old := s.Nodes["n1"].Identity.Signer().Key()
	s.PKI.Save("n1", s.PKI.Broker("n1"))
	s.Check(s.Nodes["n1"].Identity.Reload())
	return old
}

func TestTheStatusStaysTrueWhenASignerIsRevoked(t *testing.T) {
	suite.Need(t, suite.Check)
	for what, revoked := range map[string]func(*archivetest.Site) string{
		"of the base": rekey,
		"of a log object, before a restart": func(s *archivetest.Site) string {
			rekey(s)
			s.Publish(1)
			s.AwaitComplete()
			old := rekey(s)
			s.Restart()
			s.Publish(1)
			s.AwaitComplete()
			return old
		},
	} {
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := archivetest.StartSite(t, 0)
				s.Refuse("/base/")
				revoke(s, admin.Revocation{SPKI: revoked(s)})
				s.VerifyAlways(3 * time.Second)
				if s.Status().Restorable > 0 || !s.Status().GapOpen() {
					t.Errorf("without a new base the status is %+v", s.Status())
				}

				s.Restart()
				s.VerifyAlways(2 * time.Second)
				s.Bucket.SetFault(nil)
				s.AwaitComplete()
			})
		})
	}
}

func TestTheStatusStaysTrueWhenAnIssuingCAIsRevoked(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s, dir := archivetest.NewSite(t, 0), filepath.Join(t.TempDir(), "pki")
		old, err := ca.Init(dir, identitytest.TrustDomain)
		s.Check(errors.Join(err, os.WriteFile(filepath.Join(s.PKI.Dir, ca.RootsFile), old.RootsPEM(), 0o600)))
		s.PKI.Authority = old
		s.Start("n1")
		s.Publish(1)
		s.AwaitComplete()
		s.PKI.Authority, err = ca.Rotate(dir, ca.Rotation{})
		s.Check(err)
		rekey(s)
		s.Client = s.Native("orders")
		s.Refuse("/base/")
		revoke(s, admin.Revocation{SPKI: fmt.Sprintf("%x", identity.SPKIHash(old.Issuer()))})
		s.VerifyAlways(3 * time.Second)
		s.Bucket.SetFault(nil)
		s.AwaitComplete()
	})
}

func TestARevokedClientCostsTheArchiveNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartSite(t, 0)
		before := s.Status().Base
		revoke(s, admin.Revocation{Identity: "spiffe://test.example/client/thief"})
		if status := s.AwaitComplete(); status.Base != before || !status.GapFrom.IsZero() {
			t.Errorf("the base was %d, and the status is %+v", before, status)
		}
	})
}

func TestARevocationThatWasTakenBackEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartSite(t, 0)
		next := s.PKI.Broker("n1")
		entry := admin.Revocation{SPKI: fmt.Sprintf("%x", identity.SPKIHash(next.Leaf))}
		revoke(s, entry)
		s.Check(admin.New(s.Client).Revocations().Remove(t.Context(), entry))
		s.AwaitComplete()
		s.PKI.Save("n1", next)
		s.Check(s.Nodes["n1"].Identity.Reload())
		s.Publish(1)
		s.AwaitComplete()
	})
}

func TestDamagedObjectsAreFoundAndUploadedAgain(t *testing.T) {
	suite.Need(t, suite.Check)
	for _, kind := range []string{"segment", "base"} {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := archivetest.NewSite(t, 0)
				s.Change = func(o *node.Options) { o.Replica.Archive.CheckEvery = archivetest.Keep / 4 }
				s.Start("n1")
				s.Publish(1)
				time.Sleep(archivetest.Keep / 2)
				before := s.AwaitComplete()
				bases, segments := s.Objects("base"), s.Objects("segment")
				file := map[string]string{"base": bases[len(bases)-1], "segment": segments[len(segments)-1]}[kind]
				content, err := os.ReadFile(file)
				s.Check(err)
				content[len(content)-120] ^= 1 // behind the head
				s.Check(os.WriteFile(file, content, 0o600))
				s.Refuse("/base/")
				s.Await("the damage", func(status *protocol.ArchiveStatus) bool { return status.Restorable == 0 })
				s.Bucket.SetFault(nil)
				s.AwaitComplete()
				if kind == "base" {
					return
				}

				if now := s.Objects("segment"); len(now) != len(segments)+2 { // the copy, and one for the new base
					t.Errorf("the segments were %v, and are %v", segments, now)
				}

				s.Forged = []string{strings.TrimPrefix(file, s.Folder+"/")}
				report, err := recovery.VerifyArchive(t.Context(),
					recovery.ArchiveOptions{Catalog: s.Catalog(), Index: before.Restorable})
				if err != nil || len(report.Lost) > 0 {
					t.Errorf("the old base with the copy: %+v, %v", report, err)
				}
			})
		})
	}
}

// TestDamageOfOneObjectIsNotThatOfAnother: damage ends all work of the archiver. The other requests must not end with
// that error, or their objects would count as damaged, too.
func TestDamageOfOneObjectIsNotThatOfAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.NewSite(t, 0)
		s.Change = func(o *node.Options) { o.Replica.Archive.CheckEvery = 10 * time.Second }
		s.Start("n1")
		s.AwaitComplete()

		// An upload of the log waits, and meanwhile the check of the archive finds that a segment is gone.
		ended := make(chan error, 1)
		var uploading atomic.Bool
		s.Bucket.SetFault(func(ctx context.Context, r archivetest.Request) error {
			switch {
			case r.Is("put", "/log/") && !uploading.Swap(true):
				<-ctx.Done()
				ended <- context.Cause(ctx)
			case r.Is("get", "/segment/") && uploading.Load():
				return bucket.ErrNotFound
			}
			return r.Do()
		})
		s.Publish(1)

		cause := <-ended
		if errors.Is(cause, bucket.ErrNotFound) || !strings.Contains(cause.Error(), bucket.ErrNotFound.Error()) {
			t.Errorf("the upload has ended with %q, want an error that only quotes the damage", cause)
		}
	})
}

func TestWhatTheNewestEntryNeedsStaysLocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartSite(t, 0)
		l := &archivetest.LockingBucket{FaultyBucket: s.Bucket}
		s.Change = func(o *node.Options) { o.Replica.Archive.Bucket = l }
		s.Restart()
		s.AwaitComplete()
		for _, file := range append(s.Objects("segment"), s.Objects("base")...) {
			if _, ok := l.Extended.Load(strings.TrimPrefix(file, s.Folder+"/")); !ok {
				t.Errorf("the lock of %s was not extended", file)
			}
		}
	})
}

func TestTheIntervalOfUploadsDelaysNothingElse(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.NewSite(t, 0)
		s.Change = func(o *node.Options) { o.Replica.Archive.UploadEvery, o.Replica.Archive.Keep = time.Minute, time.Hour }
		s.Start("n1")
		s.Publish(1)
		s.AwaitComplete()
		s.Bucket.TakeCounts()
		s.Work(2 * time.Minute)
		if puts := s.Bucket.TakeCounts()["put"]; puts < 1 || puts > 3 {
			t.Errorf("%d uploads in two minutes", puts)
		}

		erase(s)
		if status := s.AwaitComplete(); !status.GapFrom.IsZero() {
			t.Errorf("erasure has left a gap: %+v", status)
		}
	})
}

func TestDestructiveCommandsAreListedWithTheirAuthor(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s, ctx := archivetest.StartSite(t, 0), t.Context()
		first := s.Status().Restorable
		_, purged := s.Client.Topics().Purge(ctx, "orders")
		_, created := s.Client.Groups().Create(ctx, "g", client.GroupSpec{Topics: []string{"orders"}}, client.Earliest())
		_, paused := s.Client.Groups().Pause(ctx, "g")
		s.Check(errors.Join(purged, created, paused, s.Client.Groups().Delete(ctx, "g")))
		erase(s)
		last := s.AwaitComplete().Restorable
		changes, err := s.Catalog().Changes(ctx, archive.Period{First: first, Last: last}, 0)
		s.Check(err)
		var got []string
		for _, c := range changes {
			got = append(got, c.Action+" "+c.Target+" by "+filepath.Base(c.By))
		}

		want := []string{"purge a topic orders by orders", "create a group g by orders",
			"pause or resume a group g by orders", "delete a group g by orders", "begin to erase  by orders"}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestAStandbyWithoutTheArchiveIsReported(t *testing.T) {
	suite.Need(t, suite.Full)
	logtest.Expect(t)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartSite(t, 3)
		id := s.Followers()[0].ID
		_, _, err := s.Leader().Replica.ProposeAndWait(t.Context(), state.Encode(&memberstate.SetStandby{Node: id, Peer: id}))
		s.Check(err)
		s.Await("the loss of its vote", func(*protocol.ArchiveStatus) bool {
			members := s.Leader().Replica.Members(t.Context()).Members
			return slices.ContainsFunc(members, func(m protocol.MemberInfo) bool { return !m.Voter })
		})

		s.Stop(id)
		s.Without[id] = true
		s.Start(id)
		s.Await("the standby", func(s *protocol.ArchiveStatus) bool { return strings.Contains(s.Error, "node "+id) })
	})
}
