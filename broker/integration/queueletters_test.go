package integration

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
)

func (q *limitedQueue) dead(group string) []*client.DeadRecord {
	q.t.Helper()
	list, err := client.Collect(q.Groups().DeadRecords(q.t.Context(), group))
	clienttest.Check(q.t, err)
	return list
}

// purgeDead purges one entry of a group's list of dead records.
func (q *limitedQueue) purgeDead(group string, index int) {
	q.t.Helper()
	q.must(q.Groups().Purge(q.t.Context(), group, q.dead(group)[index]))
}

func (q *limitedQueue) kill(count int) {
	q.publish("dies", count, 1)
	q.work(count)
}

func (q *limitedQueue) wantLost(want uint64) {
	q.t.Helper()
	info, err := q.Groups().Get(q.t.Context(), "workers")
	clienttest.Check(q.t, err)
	if got := info.Positions[0].Lost; got != want {
		q.t.Errorf("the group has lost %d jobs, want %d", got, want)
	}
}

func (q *limitedQueue) setQueue(name string, isQueue bool) error {
	return clienttest.ErrOf(q.Topics().Alter(q.t.Context(), name, client.TopicSpec{Queue: isQueue}, "queue"))
}

func TestWildcardGivesNoDeadLetterOfAConsumedTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := startLimitedQueue(t, client.TopicSpec{}, "jobs.dead")
		q.createGroup("all", ">")
		q.createGroup("letters", "*.dead")
		q.createGroup("named", ">", "jobs.dead")
		ordered := client.GroupSpec{Topics: []string{">"}, Order: client.OrderKey}
		q.must(q.Groups().Create(t.Context(), "ordered", ordered, client.Earliest()))
		q.kill(1)
		q.must(q.Publish(t.Context(), "jobs.dead", client.Record{}))

		// The job and its dead letter both have offset 0. The published record has offset 1.
		for group, want := range map[string][]int64{"all": {0, 1}, "ordered": {0, 1}, "letters": {0, 1}, "named": {0, 0, 1}} {
			q.wantLag(group, uint64(len(want)))
			q.wantDelivered(group, want...)
			q.wantLag(group, 0)
		}
	})
}

func TestPurgeKeepsUnreadDeadLettersOfOtherGroups(t *testing.T) {
	for name, isQueue := range map[string]bool{"queue": true, "plain topic": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				q := startLimitedQueue(t, client.TopicSpec{}, "dead")
				clienttest.Check(t, q.setQueue("dead", isQueue))
				q.createGroup("alerts", "dead")
				q.kill(4)

				q.must(q.Groups().Replay(t.Context(), "workers", q.dead("workers")[:2]...))
				q.purgeDead("workers", 0)
				q.wantDelivered("alerts", 0, 1, 2, 3)

				q.purgeDead("workers", 0)
				info, err := q.Topics().Get(t.Context(), "dead")
				if err != nil || info.Records != 0 {
					t.Errorf("%d purged dead letters stay, although every group has read them; %v", info.Records, err)
				}
			})
		})
	}
}

func TestDeletedDeadLettersCountAsLostJobs(t *testing.T) {
	for name, deleteLetters := range map[string]func(*limitedQueue){
		"max_age": func(q *limitedQueue) {
			q.must(q.Topics().Alter(q.t.Context(), "dead", client.TopicSpec{MaxAge: time.Second}))
		},
		"max_age of both topics": func(q *limitedQueue) {
			q.must(q.Topics().Alter(q.t.Context(), "jobs", client.TopicSpec{MaxAge: time.Second}))
			q.must(q.Topics().Alter(q.t.Context(), "dead", client.TopicSpec{MaxAge: time.Second}))
		},
		"purge of the queue first": func(q *limitedQueue) {
			q.must(q.Topics().Purge(q.t.Context(), "jobs"))
			q.must(q.Topics().Purge(q.t.Context(), "dead"))
		},
		"purge":   func(q *limitedQueue) { q.must(q.Topics().Purge(q.t.Context(), "dead")) },
		"removal": func(q *limitedQueue) { clienttest.Check(q.t, q.Topics().Delete(q.t.Context(), "dead")) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				q := startLimitedQueue(t, client.TopicSpec{}, "dead")
				q.kill(5)
				q.purgeDead("workers", 0)
				q.purgeDead("workers", 2)
				q.wantLost(0)

				deleteLetters(q)
				if low := q.lowAfterRetention(); low != 5 {
					t.Errorf("the queue begins at %d, want 5", low)
				}
				q.wantLost(3)
			})
		})
	}
}

func TestProtectedQueueOutlastsItsDeadLetters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := startLimitedQueue(t, client.TopicSpec{}, "dead")
		q.must(q.Topics().Alter(t.Context(), "dead", client.TopicSpec{MaxAge: time.Second}))
		q.must(q.Topics().Alter(t.Context(), "jobs", client.TopicSpec{Protected: true}))
		q.kill(3)

		if low := q.lowAfterRetention(); low != 0 {
			t.Fatalf("the protected queue has deleted %d dead jobs", low)
		}
		q.wantLost(0)
		q.must(q.Groups().Replay(t.Context(), "workers", q.dead("workers")...))
		q.wantDelivered("workers", 0, 1, 2)
	})
}

func TestQueueWithDeadLettersStaysAQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := startLimitedQueue(t, client.TopicSpec{}, "dead")
		q.kill(1)

		err := q.setQueue("jobs", false)
		if !errors.Is(err, client.ErrConflict) || !strings.Contains(err.Error(), "dlq purge workers") {
			t.Errorf("turning the queue into a plain topic: got %v, want a conflict with the remedy", err)
		}

		clienttest.Check(t, q.Topics().Detach(t.Context(), "jobs", "workers"))
		if err := q.setQueue("jobs", false); !errors.Is(err, client.ErrConflict) {
			t.Errorf("after detaching the group: got %v, want a conflict", err)
		}

		q.purgeDead("workers", 0)
		clienttest.Check(t, q.setQueue("jobs", false))
		clienttest.Check(t, q.setQueue("jobs", true))
		if list := q.dead("workers"); len(list) > 0 {
			t.Errorf("the purged job has returned: %+v", list[0])
		}
	})
}
