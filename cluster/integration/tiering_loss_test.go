package integration

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// offloadInTens gives a new topic objects of ten records each, and returns their files.
func (s *tierSite) offloadInTens(name string, objects int) (files []string) {
	s.create(name, client.TopicSpec{})
	for i := range objects {
		s.publish(name, 10*i, 10*i+10, 100)
		s.awaitTiered(name)
	}

	p := s.partition(name)
	for _, link := range p.Tier.Links {
		files = append(files, filepath.Join(s.bucket.dir, tier.Name(p.ID, link.Table.TierObject)))
	}

	return files
}

// wantLosses compares the status with ranges such as "10-19", after the nodes have had time to look.
func (s *tierSite) wantLosses(want ...string) {
	s.t.Helper()
	time.Sleep(30 * time.Second)

	info, err := admin.New(s.native).Cluster().Status(s.t.Context())
	s.must(err)

	var got []string
	for _, l := range info.Tier().Losses {
		got = append(got, fmt.Sprintf("%d-%d", l.First, l.Last))
	}
	if !slices.Equal(got, want) || len(want) == 0 && len(info.Tier().Errors) > 0 {
		s.t.Fatalf("the status has the losses %q, want %q: %+v", got, want, info.Tier())
	}
}

// This includes the marker, the marks and the probes.
func TestReadersMissOnlyTheRecordsOfALateObject(t *testing.T) {
	suite.Need(t, suite.Full)
	withSite(t, brokertest.Options{}, 1, func(s *tierSite) { // Nothing stays cached.
		withRecords := s.offloadInTens("events", 4)
		inFolders, _ := filepath.Glob(s.bucket.dir + "/tier/*/*/*")
		markers, _ := filepath.Glob(s.bucket.dir + "/tier/marker/*")
		away := filepath.Join(s.t.TempDir(), "away")

		for _, late := range append(inFolders, markers...) {
			s.must(os.Rename(late, away))

			for i, file := range withRecords {
				err := read(s.t.Context(), s.native, "events", client.AtOffset(int64(10*i)), 10*i, 10*i+10)
				if file != late {
					s.must(err)
					continue
				}

				if !errors.Is(err, client.ErrCorrupt) {
					s.t.Fatalf("without object %d, its reader gets %v", i, err)
				}
				s.wantLosses(fmt.Sprintf("%d-%d", 10*i, 10*i+9))
			}

			s.must(os.Rename(away, late))
			s.wantLosses()
			s.must(read(s.t.Context(), s.native, "events", client.Earliest(), 0, 40))
		}
	})
}

func TestEveryReaderPassesOverRecordsThatWereGivenUp(t *testing.T) {
	suite.Need(t, suite.Check)
	logtest.Expect(t, "old records cannot be read from the bucket")
	logtest.Expect(t, "delivery stopped")
	options := brokertest.Options{Nodes: 3, Policy: brokertest.PolicyFor("owner", "manage, subscribe", "events")}

	withSite(t, options, 0, func(s *tierSite) {
		ctx, cancel := context.WithTimeout(s.t.Context(), 10*time.Minute)
		defer cancel()

		files := s.offloadInTens("events", 4)
		late := filepath.Join(s.t.TempDir(), "late")
		s.must(errors.Join(os.Rename(files[1], late), os.Remove(files[2])))
		if err := read(ctx, s.native, "events", client.Earliest(), 0, 40); !errors.Is(err, client.ErrCorrupt) {
			s.t.Fatalf("a reader gets %v", err)
		}
		s.wantLosses("10-29")

		asOwner := admin.New(s.dial("owner")).Cluster()
		if err := asOwner.GiveUpRecords(ctx, "events", 0, 10, 29); !errors.Is(err, client.ErrDenied) {
			s.t.Errorf("without the right admin: %v", err)
		}
		if err := admin.New(s.native).Cluster().GiveUpRecords(ctx, "events", 0, 0, 29); !errors.Is(err, client.ErrConflict) {
			s.t.Errorf("with readable records: %v", err)
		}
		before := s.partition("events").Tier.Bytes
		for range 2 {
			s.must(admin.New(s.native).Cluster().GiveUpRecords(ctx, "events", 0, 10, 29))
		}
		s.wantLosses()
		if after := s.partition("events").Tier.Bytes; after < before/3 || after > before*2/3 {
			s.t.Errorf("half of %d bytes are given up, and %d still count", before, after)
		}

		s.must(os.Rename(late, files[1])) // It comes too late.
		s.must(read(ctx, s.native, "events", client.Earliest(), 0, 10))
		s.must(read(ctx, s.native, "events", client.AtOffset(30), 30, 40))
		err := read(ctx, s.native, "events", client.Earliest(), 0, 40)
		if gap, ok := errors.AsType[*client.GapEvent](err); !ok || gap.From != 10 || gap.To != 30 {
			s.t.Errorf("a subscription gets %v", err)
		}

		webtest.Dial(s.t, s.node, "admin").Do("GET", "/v1/topics/events/records?limit=20", "").
			Want(200, "record-000009", `"gap"`, "record-000030")

		if f := s.fetch(12, "events")[0]; f.code != 0 || len(f.records) != 10 || f.records[0].Offset != 30 {
			s.t.Errorf("Kafka gets %+v", f)
		}

		s.consume(s.join("workers", client.GroupSpec{Topics: []string{"events"}}), "events", 20)
		time.Sleep(time.Second)
		g, err := s.native.Groups().Get(ctx, "workers")
		s.must(err)
		if at := g.Positions[0]; at.AckFloor != 40 || at.Lost != 20 || at.Removed != 0 {
			s.t.Errorf("the group is at %+v", at)
		}
	})
}

func TestTieredBytesAreNeverCountedTooLow(t *testing.T) {
	withSite(t, brokertest.Options{}, 0, func(s *tierSite) {
		const tiny, large, largeBytes = 2000, 8, 300_000
		s.create("events", client.TopicSpec{})
		s.publish("events", 0, tiny, 0)
		for range large {
			incompressible := make([]byte, largeBytes)
			rand.Read(incompressible)
			_, err := s.native.Publish(s.t.Context(), "events", client.Record{Body: incompressible})
			s.must(err)
		}
		s.awaitTiered("events")

		_, err := s.native.Topics().Alter(s.t.Context(), "events", client.TopicSpec{MaxRecords: large / 2})
		s.must(err)

		const left = large / 2 * largeBytes
		for range 500 {
			time.Sleep(10 * time.Millisecond)
			if counted := s.partition("events").Tier.Bytes; counted < left {
				s.t.Fatalf("%d bytes count as %d", left, counted)
			}
		}
		if counted := s.partition("events").Tier.Bytes; counted > left+largeBytes {
			s.t.Errorf("%d bytes still count as %d", left, counted)
		}
	})
}

func TestADeadRecordIsListedWhileItsObjectIsMissing(t *testing.T) {
	withSite(t, brokertest.Options{}, 1, func(s *tierSite) { // Nothing stays cached.
		ctx := s.t.Context()
		files := s.offloadInTens("events", 3)
		member := s.join("workers", client.GroupSpec{Topics: []string{"events"}})
		for range 30 {
			d, err := member.Next(ctx)
			s.must(err)
			s.must(d.Term(ctx, "no"))
		}
		s.must(os.Remove(files[1]))

		replayable := 0
		for r, err := range s.native.Groups().DeadRecords(ctx, "workers") {
			s.must(err)
			if !r.Gone {
				replayable++
			}
		}
		if replayable != 30 {
			s.t.Errorf("%d of 30 dead records are listed", replayable)
		}
	})
}

func TestPreviewPromisesNoRestoreWhileAnObjectIsMissing(t *testing.T) {
	withSite(t, brokertest.Options{}, 1, func(s *tierSite) {
		files := s.offloadInTens("events", 2)
		s.must(os.Remove(files[0]))
		s.join("workers", client.GroupSpec{Topics: []string{"events"}})
		s.wantLosses("0-9")

		loss, err := s.native.Topics().PreviewDelete(s.t.Context(), "events")
		s.must(err)
		if lines := fmt.Sprint(loss.Lines); !strings.Contains(lines, "tiered storage reports an error") {
			s.t.Errorf("the preview says %s", lines)
		}
	})
}
