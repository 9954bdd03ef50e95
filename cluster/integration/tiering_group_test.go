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

func TestRetryingOneTieredRecordDownloadsOneBlock(t *testing.T) {
	suite.Need(t, suite.Check)
	const records, retried = 3_000, 1_500

	for _, waitsAs := range []string{"retry", "parked"} {
		t.Run(waitsAs, func(t *testing.T) {
			withSite(t, brokertest.Options{}, 0, func(s *tierSite) {
				ctx, cancel := context.WithTimeout(s.t.Context(), 5*time.Minute)
				defer cancel()

				s.create("jobs", client.TopicSpec{LocalAge: 8 * time.Second})
				worker := s.join("workers", client.GroupSpec{Topics: []string{"jobs"}})
				for from := 0; from < records; from += 5 {
					s.publish("jobs", from, from+5, 1_000)
				}

				for range records {
					job, err := worker.Next(ctx)
					s.must(err)
					switch {
					case job.Offset != retried:
						job.Ack()
					case waitsAs == "retry":
						job.NackWith(client.NackOptions{Delay: new(time.Hour)})
					default:
						s.must(job.Term(ctx, "bad"))
					}
				}

				dead, err := client.Collect(s.native.Groups().DeadRecords(ctx, "workers"))
				s.must(err)
				s.awaitTiered("jobs")

				before := s.bucket.bytes.Load()
				if waitsAs == "retry" {
					_, err = s.native.Groups().RetryAll(ctx, "workers")
				} else {
					_, err = s.native.Groups().Replay(ctx, "workers", dead...)
				}
				s.must(err)
				again, err := worker.Next(ctx)
				s.must(err)
				time.Sleep(time.Second) // Any read-ahead has begun by then.

				downloaded := s.bucket.bytes.Load() - before
				s.t.Logf("downloaded %d bytes", downloaded)
				if again.Offset != retried || downloaded == 0 || downloaded >= 100_000 {
					s.t.Errorf("got record %d for %d bytes, want record %d for under 100 kB", again.Offset, downloaded, retried)
				}
			})
		})
	}
}

// Each lease has one record, like a retry. The follower must still notice that it reads in sequence.
func TestAMemberThatTakesSingleRecordsIsReadAhead(t *testing.T) {
	suite.Need(t, suite.Full)
	withSite(t, brokertest.Options{Nodes: 3}, 0, func(s *tierSite) {
		const records = 400 // about 64 blocks
		s.create("jobs", client.TopicSpec{LocalAge: 8 * time.Second})
		for i := range records {
			s.publish("jobs", i, i+1, 10_000)
		}
		s.awaitTiered("jobs")

		_, err := s.native.Groups().Create(s.t.Context(), "workers", client.GroupSpec{Topics: []string{"jobs"}},
			client.Earliest())
		s.must(err)
		worker, err := s.native.OpenConsumer(s.t.Context(), "workers", client.ConsumeOptions{Window: 1})
		s.must(err)
		defer worker.Close()

		before := s.bucket.reads.Load()
		s.consume(worker, "jobs", records)
		if got := s.bucket.reads.Load() - before; got > 20 {
			s.t.Errorf("the leader and the follower made %d requests, want at most 20", got)
		}
	})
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
