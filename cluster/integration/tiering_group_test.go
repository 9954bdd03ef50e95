package integration

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestTieringKeepsExpiredRecordsThatAGroupDeliversAgain(t *testing.T) {
	suite.Need(t, suite.Check)
	for _, waitsAs := range []string{"retry", "lease", "parked", "dead letter"} {
		t.Run(waitsAs, func(t *testing.T) {
			withSite(t, brokertest.Options{}, 0, func(s *tierSite) {
				ctx, cancel := context.WithTimeout(s.t.Context(), 2*time.Minute)
				defer cancel()

				s.create("jobs", client.TopicSpec{LocalAge: 8 * time.Second})
				spec := client.GroupSpec{Topics: []string{"jobs"}, AckWait: time.Minute}
				if waitsAs == "dead letter" {
					spec.DeadLetter = "dead"
				}
				worker := s.join("workers", spec)
				_, err := s.native.Publish(ctx, "jobs", client.Record{Body: []byte("job"), TTL: 8 * time.Second})
				s.must(err)
				first, err := worker.Next(ctx)
				s.must(err)

				switch waitsAs {
				case "retry":
					first.NackWith(client.NackOptions{Delay: new(time.Minute)})
				case "parked", "dead letter":
					s.must(first.Term(ctx, "bad"))
				}

				s.awaitTiered("jobs")
				for dead, err := range s.native.Groups().DeadRecords(ctx, "workers") {
					s.must(err)
					_, err = s.native.Groups().Replay(ctx, "workers", dead)
					s.must(err)
				}

				again, err := worker.Next(ctx)
				if err != nil || string(again.Body) != "job" {
					s.t.Errorf("got %v, %v; want the job again", again, err)
				}
			})
		})
	}
}

// The lower rank is still on its way from the bucket when the leader finds the object of the urgent topic missing.
func TestADamagedRankEndsNoMemberWhileALowerOneIsDownloaded(t *testing.T) {
	suite.Need(t, suite.Check)
	consumeBelowADamagedRank(t, brokertest.Options{})
}

// The leader needs so long to log the missing object that the download of the lower rank ends meanwhile.
func TestADamagedRankEndsNoMemberJustAsADownloadEnds(t *testing.T) {
	suite.Need(t, suite.Check)
	slowly := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.MessageKey && strings.HasPrefix(a.Value.String(), "records of a group cannot be read") {
			time.Sleep(10 * latency)
		}
		return a
	}

	logger := slog.New(slog.NewTextHandler(io.Discard, &slog.HandlerOptions{ReplaceAttr: slowly}))
	consumeBelowADamagedRank(t, brokertest.Options{Logger: logger})
}

func consumeBelowADamagedRank(t *testing.T, o brokertest.Options) {
	withSite(t, o, 0, func(s *tierSite) {
		const bulkJobs = 300
		s.create("urgent", client.TopicSpec{})
		s.create("bulk", client.TopicSpec{})
		s.publish("urgent", 0, 3, 100)
		s.publish("bulk", 0, bulkJobs, 20_000)
		s.awaitTiered("urgent", "bulk")
		s.must(os.Remove(s.largestObject("urgent")))

		worker := s.join("workers", client.GroupSpec{Topics: []string{"urgent", "bulk"}, Ranks: []string{"urgent"}})
		s.consume(worker, "bulk", bulkJobs)

		ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
		defer cancel()
		if _, err := worker.Next(ctx); !errors.Is(err, client.ErrCorrupt) {
			s.t.Errorf("got %v after the lower rank, want corrupt", err)
		}
	})
}
