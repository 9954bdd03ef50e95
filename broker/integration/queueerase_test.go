package integration

import (
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
)

// The queue is cleaned once. Then its first and its last dead job are purged, and one between them stays.
func TestEraseCoversAPurgeInACleanedSegment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := startLimitedQueue(t, client.TopicSpec{}, "")
		for _, word := range []string{"dies SECRET", "dies", "dies SECRET"} {
			q.publish(word, 1, 10)
			q.publish("succeeds", 10, 100)
		}
		q.work(33)
		eraseNow(t, q.Client)
		time.Sleep(time.Minute)

		for r, err := range q.Groups().DeadRecords(t.Context(), "workers") {
			clienttest.Check(t, err)
			if r.Offset != 11 {
				q.must(q.Groups().Purge(t.Context(), "workers", r))
			}
		}

		eraseNow(t, q.Client)
		if anyFileHas(t, q.dir, []byte("SECRET")) {
			t.Error("a purged job is still on the disk")
		}
	})
}

func TestEraseCoversWhatWasJustDeleted(t *testing.T) {
	purge := func(q *limitedQueue) {
		for r, err := range q.Groups().DeadRecords(q.t.Context(), "workers") {
			clienttest.Check(q.t, err)
			q.must(q.Groups().Purge(q.t.Context(), "workers", r))
		}
	}
	shorten := func(name string) func(*limitedQueue) {
		return func(q *limitedQueue) {
			q.must(q.Topics().Alter(q.t.Context(), name, client.TopicSpec{MaxAge: time.Second}))
		}
	}

	for name, c := range map[string]struct {
		first, deadLetter string
		remove            func(*limitedQueue)
	}{
		"purge of a parked job":         {"succeeds", "", purge},
		"purge of a dead letter":        {"succeeds", "dead", purge},
		"purge behind a waiting job":    {"fails", "dead", purge},
		"lower max_age":                 {"succeeds", "", shorten("jobs")},
		"lower max_age of dead letters": {"fails", "dead", shorten("dead")},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				q := startLimitedQueue(t, client.TopicSpec{}, c.deadLetter)
				q.publish(c.first, 1, 10)
				q.publish("dies SECRET", 1, 10)
				q.work(2)
				time.Sleep(2 * time.Second)

				c.remove(q)
				eraseNow(t, q.Client)
				if anyFileHas(t, q.dir, []byte("SECRET")) {
					t.Error("the job is still on the disk")
				}
			})
		})
	}
}

// A new leader repeats the round, so a round that rewrites clean segments may never end.
func TestEraseLeavesACleanedSegmentAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := startLimitedQueue(t, client.TopicSpec{}, "")
		for range 2 {
			q.publish("dies", 1, 10)
			q.publish("succeeds", 10, 100)
		}
		q.work(22)

		firstSegment := func() string {
			eraseNow(t, q.Client)
			names, err := filepath.Glob(filepath.Join(q.dir, "storage", "segments", "*"))
			if len(names) == 0 {
				t.Fatalf("no segments: %v", err)
			}
			return filepath.Base(names[0])
		}
		if before, after := firstSegment(), firstSegment(); before != after {
			t.Errorf("segment %s was rewritten as %s", before, after)
		}
	})
}
