package archiver_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/internal/archive"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/lane"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
)

// The node and its copy do not see each other's objects, as if both were running.
func TestTheHistoriesOfANodeAndItsCopyAreNotMixed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 0)
		s.Stop("n1")
		data := t.TempDir()
		bucket := t.TempDir()
		both := t.TempDir()
		s.check(errors.Join(os.CopyFS(data, os.DirFS(s.data)), os.CopyFS(bucket, os.DirFS(s.folder))))
		var digests []string

		for _, records := range []int{6, 3} {
			s.check(errors.Join(os.RemoveAll(s.data), os.RemoveAll(s.folder), os.CopyFS(s.data, os.DirFS(data)),
				os.CopyFS(s.folder, os.DirFS(bucket))))
			s.client = nil
			s.Start("n1")
			for range records {
				s.publish(1)
				time.Sleep(time.Second)
			}

			o := recovery.ArchiveOptions{Index: s.awaitComplete().Restorable, Catalog: s.catalog()}
			report, err := recovery.VerifyArchive(t.Context(), o)
			s.check(err)
			digests = append(digests, report.Digest)
			if records == 6 {
				s.Stop("n1")
				s.check(os.CopyFS(both, os.DirFS(s.folder)))
			}
		}

		files, err := filepath.Glob(filepath.Join(both, "*", "*", "*"))
		s.check(err)
		for _, file := range files {
			s.check(os.Rename(file, s.folder+strings.TrimPrefix(file, both)))
		}

		c := s.catalog()
		_, err = recovery.VerifyArchive(t.Context(), recovery.ArchiveOptions{Catalog: c, Index: c.Newest})
		choices := regexp.MustCompile(`--history (\w+)`).FindAllStringSubmatch(fmt.Sprint(err), -1)
		if !errors.Is(err, archive.ErrHistories) || len(choices) != 2 {
			t.Fatalf("got %v, want two histories", err)
		}

		for i, choice := range choices {
			chosen, err := c.Choose(t.Context(), choice[1])
			s.check(err)
			report, err := recovery.VerifyArchive(t.Context(), recovery.ArchiveOptions{Catalog: chosen, Index: chosen.Newest})
			if err != nil || report.Digest != digests[i] {
				t.Errorf("history %d: got %+v, %v; want the digest %s", i, report, err, digests[i])
			}
		}
	})
}

func (s *site) revoke(r client.Revocation) {
	s.t.Helper()
	_, err := s.client.Revocations().Add(s.t.Context(), r, client.RevokeOptions{Force: true})
	s.check(err)
}

// rekey gives n1 a new key, and returns the old one.
func (s *site) rekey() string {
	old := s.Nodes["n1"].Identity.Signer().Key()
	s.PKI.Save("n1", s.PKI.Broker("n1"))
	s.check(s.Nodes["n1"].Identity.Reload())
	return old
}

func TestTheStatusStaysTrueWhenASignerIsRevoked(t *testing.T) {
	for what, revoked := range map[string]func(*site) string{
		"of the base": (*site).rekey,
		"of a log object, before a restart": func(s *site) string {
			s.rekey()
			s.publish(1)
			s.awaitComplete()
			old := s.rekey()
			s.restart()
			s.publish(1)
			s.awaitComplete()
			return old
		},
	} {
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := startSite(t, 0)
				s.refuse("/base/")
				s.revoke(client.Revocation{SPKI: revoked(s)})
				s.verifyAlways(3 * time.Second)
				if s.status().Restorable > 0 || !s.status().GapOpen() {
					t.Errorf("without a new base the status is %+v", s.status())
				}

				s.restart()
				s.verifyAlways(2 * time.Second)
				s.bucket.set(nil)
				s.awaitComplete()
			})
		})
	}
}

func TestTheStatusStaysTrueWhenAnIssuingCAIsRevoked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, dir := newSite(t, 0), filepath.Join(t.TempDir(), "pki")
		old, err := ca.Init(dir, identitytest.TrustDomain)
		s.check(errors.Join(err, os.WriteFile(filepath.Join(s.PKI.Dir, ca.RootsFile), old.RootsPEM(), 0o600)))
		s.PKI.Authority = old
		s.Start("n1")
		s.publish(1)
		s.awaitComplete()
		s.PKI.Authority, err = ca.Rotate(dir, ca.Rotation{})
		s.check(err)
		s.rekey()
		s.client = s.Native("orders")
		s.refuse("/base/")
		s.revoke(client.Revocation{SPKI: fmt.Sprintf("%x", identity.SPKIHash(old.Issuer()))})
		s.verifyAlways(3 * time.Second)
		s.bucket.set(nil)
		s.awaitComplete()
	})
}

func TestARevokedClientCostsTheArchiveNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 0)
		before := s.status().Base
		s.revoke(client.Revocation{Identity: "spiffe://test.example/client/thief"})
		if status := s.awaitComplete(); status.Base != before || !status.GapFrom.IsZero() {
			t.Errorf("the base was %d, and the status is %+v", before, status)
		}
	})
}

func TestARevocationThatWasTakenBackEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 0)
		next := s.PKI.Broker("n1")
		entry := client.Revocation{SPKI: fmt.Sprintf("%x", identity.SPKIHash(next.Leaf))}
		s.revoke(entry)
		s.check(s.client.Revocations().Remove(t.Context(), entry))
		s.awaitComplete()
		s.PKI.Save("n1", next)
		s.check(s.Nodes["n1"].Identity.Reload())
		s.publish(1)
		s.awaitComplete()
	})
}

func TestDamagedObjectsAreFoundAndUploadedAgain(t *testing.T) {
	for _, kind := range []string{"segment", "base"} {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSite(t, 0)
				s.change = func(o *node.Options) { o.Replica.Archive.CheckEvery = keep / 4 }
				s.Start("n1")
				s.publish(1)
				time.Sleep(keep / 2)
				before := s.awaitComplete()
				bases, segments := s.objects("base"), s.objects("segment")
				file := map[string]string{"base": bases[len(bases)-1], "segment": segments[len(segments)-1]}[kind]
				content, err := os.ReadFile(file)
				s.check(err)
				content[len(content)-120] ^= 1 // behind the head
				s.check(os.WriteFile(file, content, 0o600))
				s.refuse("/base/")
				s.await("the damage", func(status *protocol.ArchiveStatus) bool { return status.Restorable == 0 })
				s.bucket.set(nil)
				s.awaitComplete()
				if kind == "base" {
					return
				}

				if now := s.objects("segment"); len(now) != len(segments)+2 { // the copy, and one for the new base
					t.Errorf("the segments were %v, and are %v", segments, now)
				}

				s.forged = []string{strings.TrimPrefix(file, s.folder+"/")}
				report, err := recovery.VerifyArchive(t.Context(),
					recovery.ArchiveOptions{Catalog: s.catalog(), Index: before.Restorable})
				if err != nil || len(report.Lost) > 0 {
					t.Errorf("the old base with the copy: %+v, %v", report, err)
				}
			})
		})
	}
}

// locking is a bucket that notes whose locks were extended.
type locking struct {
	*faulty
	extended sync.Map
}

func (l *locking) ExtendLocks(_ context.Context, names []string, _ time.Duration) error {
	for _, name := range names {
		l.extended.Store(name, true)
	}
	return nil
}

func TestWhatTheNewestEntryNeedsStaysLocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 0)
		l := &locking{faulty: s.bucket}
		s.change = func(o *node.Options) { o.Replica.Archive.Bucket = l }
		s.restart()
		s.awaitComplete()
		for _, file := range append(s.objects("segment"), s.objects("base")...) {
			if _, ok := l.extended.Load(strings.TrimPrefix(file, s.folder+"/")); !ok {
				t.Errorf("the lock of %s was not extended", file)
			}
		}
	})
}

func TestTheIntervalOfUploadsDelaysNothingElse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, 0)
		s.change = func(o *node.Options) { o.Replica.Archive.UploadEvery, o.Replica.Archive.Keep = time.Minute, time.Hour }
		s.Start("n1")
		s.publish(1)
		s.awaitComplete()
		s.bucket.take()
		s.work(2 * time.Minute)
		if puts := s.bucket.take()["put"]; puts < 1 || puts > 3 {
			t.Errorf("%d uploads in two minutes", puts)
		}

		s.erase()
		if status := s.awaitComplete(); !status.GapFrom.IsZero() {
			t.Errorf("erasure has left a gap: %+v", status)
		}
	})
}

func TestDestructiveCommandsAreListedWithTheirAuthor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, ctx := startSite(t, 0), t.Context()
		first := s.status().Restorable
		_, purged := s.client.Topics().Purge(ctx, "orders")
		_, created := s.client.Groups().Create(ctx, "g", client.GroupSpec{Topics: []string{"orders"}}, client.Earliest())
		_, paused := s.client.Groups().Pause(ctx, "g")
		s.check(errors.Join(purged, created, paused, s.client.Groups().Delete(ctx, "g")))
		s.erase()
		last := s.awaitComplete().Restorable
		changes, err := s.catalog().Changes(ctx, archive.Period{First: first, Last: last}, 0)
		s.check(err)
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
	lane.Slow(t)
	logtest.Expect(t)
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 3)
		id := s.Followers()[0].ID
		_, _, err := s.Leader().Replica.ProposeAndWait(t.Context(), state.Encode(&state.SetStandby{Node: id, Peer: id}))
		s.check(err)
		s.await("the loss of its vote", func(*protocol.ArchiveStatus) bool {
			members := s.Leader().Replica.Members(t.Context()).Members
			return slices.ContainsFunc(members, func(m protocol.MemberInfo) bool { return !m.Voter })
		})

		s.Stop(id)
		s.without[id] = true
		s.Start(id)
		s.await("the standby", func(s *protocol.ArchiveStatus) bool { return strings.Contains(s.Error, "node "+id) })
	})
}
