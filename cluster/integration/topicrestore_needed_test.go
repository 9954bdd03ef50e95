package integration

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/topicrestore"
)

// finishAll lets the group fast acknowledge all jobs, and the queue delete what no group needs.
func (s *site) finishAll() {
	ctx := s.T.Context()
	member := must(s.Client.OpenConsumer(ctx, "fast", client.ConsumeOptions{}))
	defer member.Close()

	for _, job := range must(member.Fetch(ctx, 10, 10*time.Second)) {
		s.Check(job.AckSync(ctx))
	}
	time.Sleep(time.Minute) // This time is virtual.
}

// jobsPattern returns a pattern that a group can get while the topic jobs is gone. It empties the other matching topic.
func (s *site) jobsPattern() string {
	must(s.Client.Topics().Purge(s.T.Context(), "orders"))
	return "*"
}

func (s *site) wantDead(count int) []*client.DeadRecord {
	s.T.Helper()
	dead := must(client.Collect(s.Client.Groups().DeadRecords(s.T.Context(), "workers")))
	if len(dead) != count {
		s.T.Fatalf("got %d dead records, want %d", len(dead), count)
	}

	return dead
}

func TestGroupThatHasLeftARestoredQueueLosesNoJob(t *testing.T) {
	for name, test := range map[string]struct{ leavesFirst, returnsFirst bool }{
		"it leaves before the removal":                     {leavesFirst: true},
		"it leaves after the removal":                      {},
		"it leaves before, and returns before the restore": {leavesFirst: true, returnsFirst: true},
		"it leaves after, and returns before the restore":  {returnsFirst: true},
	} {
		t.Run(name, func(t *testing.T) {
			onSite(t, func(t *testing.T, s *site) {
				ctx := t.Context()
				groups := s.Client.Groups()
				spec := client.GroupSpec{Topics: []string{s.jobsPattern()}, DeadLetter: "jobs.dead"}
				elsewhere := client.GroupSpec{Topics: []string{"orders"}}

				s.create(client.TopicSpec{Queue: true})
				s.createGroup("fast", "jobs")
				must(groups.Create(ctx, "workers", spec, client.Start{}))
				s.publish("bad")
				s.work("bad")
				s.publish("open")

				if test.leavesFirst {
					must(groups.Alter(ctx, "workers", elsewhere, "dead_letter"))
				}
				s.remove()
				s.Check(s.Client.Topics().Delete(ctx, "jobs.dead"))
				must(groups.Alter(ctx, "workers", elsewhere, "dead_letter"))

				s.wantRestored(topicrestore.Options{Topic: "jobs.dead"}, "bad")
				if test.returnsFirst {
					must(groups.Alter(ctx, "workers", spec))
				}

				wantQueue := test.returnsFirst && !test.leavesFirst
				if result := s.wantRestored(topicrestore.Options{}, "bad", "open"); result.Queue != wantQueue {
					t.Errorf("the topic is a queue: %t, want %t", result.Queue, wantQueue)
				}
				s.finishAll()

				must(groups.Alter(ctx, "workers", spec))
				must(s.Client.Topics().Alter(ctx, "jobs", client.TopicSpec{Queue: true}))
				s.finishAll()

				must(groups.Replay(ctx, "workers", s.wantDead(1)...))
				s.work("bad", "open")
			})
		})
	}
}

func TestGroupWithoutARightDoesNotChangeARestoredQueue(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		ctx := t.Context()
		groups := s.Native("tenant").Groups()
		everywhere := client.GroupSpec{Topics: []string{s.jobsPattern()}}

		s.create(client.TopicSpec{Queue: true})
		s.createGroup("fast", "jobs")
		s.publish("open")

		tenant := must(s.Native("tenant").WhoAmI(ctx)).Principal
		denial := "bindings:\n  - identity: " + tenant + "\n    deny: [{verbs: [consume, manage], topics: [jobs]}]\n"
		document := string(s.AwaitLeader().Replica.View().Policy().Document)
		s.AwaitLeader().SetPolicy(t, strings.Replace(document, "bindings:\n", denial, 1))

		must(groups.Create(ctx, "foreign", everywhere, client.Latest()))
		must(groups.Alter(ctx, "foreign", client.GroupSpec{Topics: []string{"orders"}}))
		s.remove()
		must(groups.Alter(ctx, "foreign", everywhere))

		result := s.wantRestored(topicrestore.Options{}, "open")
		wantWarnings(t, result, "group foreign had left")

		attached := must(s.Client.Topics().Get(ctx, "jobs")).Attached
		if !result.Queue || len(result.Groups) != 1 || len(attached) != 1 {
			t.Errorf("got %+v with the attachments %v, want a queue with only the group fast", result, attached)
		}
	})
}

func TestRestoredQueueKeepsItsJobsForANewGroup(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		s.create(client.TopicSpec{Queue: true})
		s.createGroup("fast", "jobs")
		s.publish("open")
		s.remove()

		s.createGroup("workers", s.jobsPattern())
		wantWarnings(t, s.wantRestored(topicrestore.Options{}, "open"), "start at the first record: workers")
		s.finishAll()
		s.work("open")
	})
}

func TestDeadJobsReturnOnceIfTheirDeadLettersWereRemovedFirst(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		ctx := t.Context()
		groups := s.Client.Groups()

		s.create(client.TopicSpec{Queue: true})
		spec := client.GroupSpec{Topics: []string{"jobs"}, DeadLetter: "jobs.dead"}
		must(groups.Create(ctx, "workers", spec, client.Start{}))
		s.publish("bad", "bad")
		s.work("bad", "bad")
		must(groups.Purge(ctx, "workers", s.wantDead(2)[1]))

		s.Check(s.Client.Topics().Delete(ctx, "jobs.dead"))
		s.remove()
		s.wantRestored(topicrestore.Options{Topic: "jobs.dead"}, "bad", "bad")
		s.wantRestored(topicrestore.Options{}, "bad", "bad")
		s.work() // Meanwhile the queue deletes what no group needs.

		must(groups.Replay(ctx, "workers", s.wantDead(1)...))
		s.work("bad")
	})
}

func TestQueueReturnsAlthoughTheRemovalOfItsDeadLettersIsDamaged(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		ctx := t.Context()

		s.create(client.TopicSpec{Queue: true})
		spec := client.GroupSpec{Topics: []string{"jobs"}, DeadLetter: "jobs.dead"}
		must(s.Client.Groups().Create(ctx, "workers", spec, client.Start{}))
		s.publish("bad")
		s.work("bad")
		s.Check(s.Client.Topics().Delete(ctx, "jobs.dead"))
		s.AwaitComplete()
		older := s.Objects("log")

		// A new key begins a new base, which needs none of the older objects.
		oldKeys := s.Keys
		s.NewKey()
		s.Keys = append(s.Keys, oldKeys...)
		s.Restart()
		time.Sleep(3 * time.Second) // This time is virtual.
		s.AwaitComplete()

		s.publish("open")
		s.remove()
		for _, name := range older {
			s.Check(os.Truncate(name, 100))
		}

		wantWarnings(t, s.wantRestored(topicrestore.Options{}, "bad", "open"), "could not read", "is gone, too")
		s.work("open")
	})
}

func TestPurgedCopyDoesNotCountAsRestored(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		s.publish("a")
		s.remove()
		s.wantRestored(topicrestore.Options{As: "copy"}, "a")
		s.wantRestored(topicrestore.Options{As: "copy"}, "a")

		must(s.Client.Topics().Purge(t.Context(), "copy"))
		s.wantRefused(topicrestore.Options{As: "copy"}, "has deleted records since", dropped)
	})
}
