package integration

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cmd/topicrestore"
	"github.com/waxwing-mq/waxwing/test/harness/archivetest"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

var errNo = errors.New("the operator says no")

func decline(*topicrestore.Result) error { return errNo }

// site is a node with an archive, on which the tests remove and restore the topic jobs.
type site struct {
	*archivetest.Site
	ctx context.Context // for restores
}

func onSite(t *testing.T, test func(*testing.T, *site)) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		s := archivetest.NewSite(t, 0)
		s.Change = func(o *node.Options) { o.Replica.Archive.Keep = 24 * time.Hour }
		s.Start(s.IDs...)
		s.AwaitLeader().SetPolicy(t, strings.Replace(brokertest.Policy, "manage]", "manage, import]", 1))
		s.Publish(1)
		s.AwaitComplete()

		test(t, &site{s, t.Context()})
	})
}

func (s *site) create(spec client.TopicSpec) {
	_, err := s.Client.Topics().Create(s.T.Context(), "jobs", spec)
	s.Check(err)
}

func (s *site) createGroup(name, pattern string) {
	_, err := s.Client.Groups().Create(s.T.Context(), name, client.GroupSpec{Topics: []string{pattern}}, client.Start{})
	s.Check(err)
}

// publish uses a new client, which knows no earlier topic of the name.
func (s *site) publish(bodies ...string) {
	c := s.Native("publisher")
	for _, body := range bodies {
		_, err := c.Publish(s.T.Context(), "jobs", client.Record{Body: []byte(body)})
		s.Check(err)
	}
}

// remove returns the entry of the removal. The archive may not have it yet.
func (s *site) remove() uint64 {
	s.Check(s.Client.Topics().Delete(s.T.Context(), "jobs"))
	return s.AwaitLeader().Replica.View().Applied()
}

func (s *site) restore(o topicrestore.Options) (*topicrestore.Result, error) {
	o.Topic = cmp.Or(o.Topic, "jobs")
	if o.Archive == nil {
		o.Archive = func(context.Context) (*archive.Catalog, error) { return s.Catalog(), nil }
	}

	return topicrestore.Run(s.ctx, s.Client, o)
}

// wantRestored restores the topic, and compares its records.
func (s *site) wantRestored(o topicrestore.Options, bodies ...string) *topicrestore.Result {
	s.T.Helper()
	result, err := s.restore(o)
	s.Check(err)

	all := client.SubscribeOptions{Topics: []string{result.Name}, From: client.Earliest(), StopAtEnd: true}
	got := clienttest.ReadAll(s.T, clienttest.Subscribe(s.T, s.Client, all))
	if !slices.Equal(got, bodies) {
		s.T.Fatalf("%s has %.20q, want %.20q", result.Name, got, bodies)
	}

	return result
}

// wantRefused checks the text of the error, whether the import is kept, and that the error tells the truth about that.
func (s *site) wantRefused(o topicrestore.Options, text string, kept bool) {
	s.T.Helper()
	_, err := s.restore(o)
	if err == nil || !strings.Contains(err.Error(), text) {
		s.T.Fatalf("the restore ends with %v, want %q", err, text)
	}

	imports := slices.Collect(s.AwaitLeader().Replica.View().Imports())
	if (len(imports) > 0) != kept || errors.Is(err, topicrestore.ErrUnfinished) != kept {
		s.T.Fatalf("%d imports are left after %q, want one: %v", len(imports), err, kept)
	}
}

// Whether a refused restore keeps its import.
const (
	kept    = true
	dropped = false
)

func TestOnlyTheLastTopicWithRecordsGetsItsOldName(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		s.publish("a")
		first := s.remove()

		s.create(client.TopicSpec{})
		s.wantRefused(topicrestore.Options{}, fmt.Sprint("topic rm jobs', and restore again with --removal ", first),
			dropped)
		s.remove()
		s.wantRefused(topicrestore.Options{}, "choose a removal", dropped)
		s.wantRefused(topicrestore.Options{Entry: first - 1}, "--as NEW", dropped)

		// The second topic never had a record.
		s.wantRestored(topicrestore.Options{Removal: first}, "a")
		s.publish("b")
		last := s.remove()

		s.wantRefused(topicrestore.Options{Removal: first}, fmt.Sprint("--removal ", last), dropped)
		s.wantRestored(topicrestore.Options{Removal: first, As: "copy"}, "a")
		s.wantRestored(topicrestore.Options{Removal: last}, "a", "b")
		s.wantRefused(topicrestore.Options{Removal: first}, "already exists; leave it as it is, and restore a copy", dropped)
	})
}

func TestCopyOfAProtectedTopicIsProtected(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		s.create(client.TopicSpec{Protected: true})
		s.publish("a")

		now := s.AwaitLeader().Replica.View().Applied()
		s.wantRestored(topicrestore.Options{Entry: now, As: "copy"}, "a")

		err := s.Client.Topics().Delete(t.Context(), "copy")
		if !errors.Is(err, client.ErrConflict) {
			t.Errorf("the removal of the copy ends with %v, want a conflict", err)
		}
	})
}

func TestOldNameWaitsForRemovalsThatAreNotArchived(t *testing.T) {
	logtest.Expect(t, "archiving failed")
	onSite(t, func(t *testing.T, s *site) {
		s.publish("old")
		first := s.remove()
		s.AwaitComplete()

		s.Refuse("log")
		s.publish("new")
		s.remove()
		s.wantRefused(topicrestore.Options{}, "the archive ends at", kept)

		s.Bucket.SetFault(nil)
		s.wantRefused(topicrestore.Options{Removal: first}, "a later topic of this name had records", dropped)
	})
}

func TestArchiveThatCannotShowTheUseOfTheNameGivesOnlyACopy(t *testing.T) {
	suite.Need(t, suite.Check)
	onSite(t, func(t *testing.T, s *site) {
		s.publish("a")
		s.remove()
		s.AwaitComplete()

		other := &site{archivetest.StartSite(t, 0), s.ctx}
		foreign := func(context.Context) (*archive.Catalog, error) { return s.Catalog(), nil }
		other.wantRefused(topicrestore.Options{Archive: foreign}, "the archive is that of cluster", dropped)

		s.Publish(1)
		s.AwaitComplete()
		s.Check(os.Remove(slices.Max(s.Objects("log"))))

		s.wantRefused(topicrestore.Options{}, "a gap after the removal", dropped)
		s.wantRestored(topicrestore.Options{As: "copy"}, "a")
	})
}

func TestHistoryOfACloneProvesNothing(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		s.publish("a")
		s.remove()
		s.AwaitComplete()

		// The clone gets so far ahead that its archive has an entry with the index of the reservation.
		clone := archivetest.TieredSite{Site: s.Site}.Clone(false)
		clone.Start("n1")
		clone.Publish(20)
		clone.AwaitComplete()

		catalog := clone.Catalog()
		ofClone := func(context.Context) (*archive.Catalog, error) { return catalog, nil }
		s.wantRefused(topicrestore.Options{Archive: ofClone}, "a copy of the cluster has written", dropped)
	})
}

func TestInterruptedRestoreResumesAndEndsOnce(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		// No two of these records fit into one frame.
		bodies := []string{strings.Repeat("a", 600<<10), strings.Repeat("b", 600<<10), strings.Repeat("c", 600<<10)}
		s.publish(bodies...)
		s.remove()
		s.wantRefused(topicrestore.Options{Confirm: decline}, errNo.Error(), dropped)

		ctx, interrupt := context.WithCancel(t.Context())
		defer interrupt()

		progress := func(step string, done, _ uint64) {
			if step == "writing records" && done > 0 {
				interrupt()
			}
		}
		interrupted := &site{s.Site, ctx}
		interrupted.wantRefused(topicrestore.Options{Progress: progress}, "canceled", kept)
		s.wantRefused(topicrestore.Options{Confirm: decline}, errNo.Error(), kept)

		damaged := func(context.Context) (*archive.Catalog, error) { return nil, archive.ErrCorrupt }
		s.wantRefused(topicrestore.Options{Archive: damaged}, "--abort", kept)

		resumed := s.wantRestored(topicrestore.Options{}, bodies...)
		if resumed.ResumedAt == 0 || resumed.AlreadyDone {
			t.Errorf("the run has not resumed: %+v", resumed)
		}

		repeated := s.wantRestored(topicrestore.Options{Confirm: decline}, bodies...)
		if !repeated.AlreadyDone {
			t.Errorf("the run does not say that it has changed nothing: %+v", repeated)
		}
	})
}

func TestOperatorIsAskedAgainIfLessReturns(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		s.create(client.TopicSpec{Queue: true})
		s.createGroup("workers", "jobs")
		s.publish("a")
		s.remove()

		var plans []topicrestore.Result
		confirm := func(plan *topicrestore.Result) error {
			plans = append(plans, *plan)
			if len(plans) > 1 {
				return nil
			}
			return s.Client.Groups().Delete(t.Context(), "workers")
		}
		result := s.wantRestored(topicrestore.Options{Confirm: confirm}, "a")

		if len(plans) != 2 || !plans[0].Queue || len(plans[0].Warnings) > 0 || result.Queue {
			t.Fatalf("the plans are %+v, want one with the queue and one without", plans)
		}
		wantWarnings(t, &plans[1], "group workers: ", "will not be a queue")
	})
}

func TestCopyKnowsWhenItsPartitionsWereAdded(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		s.publish("a")
		_, err := s.Client.Topics().Alter(t.Context(), "jobs", client.TopicSpec{Partitions: 5})
		s.Check(err)

		original, _ := s.AwaitLeader().Replica.View().Topic("jobs")
		s.remove()
		s.wantRestored(topicrestore.Options{As: "copy"}, "a")

		copied, _ := s.AwaitLeader().Replica.View().Topic("copy")
		if !slices.Equal(copied.AddedMs, original.AddedMs) {
			t.Errorf("partitions were added at %v, want %v", copied.AddedMs, original.AddedMs)
		}
	})
}

func TestDeadLetterOfACopyFindsItsOriginalOnlyThere(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		s.publish("a")
		s.remove()
		s.wantRestored(topicrestore.Options{As: "copy"}, "a")

		spec := client.GroupSpec{Topics: []string{"copy"}, DeadLetter: "orders"}
		_, err := s.Client.Groups().Create(t.Context(), "workers", spec, client.Earliest())
		s.Check(err)

		consumer, err := s.Client.OpenConsumer(t.Context(), "workers", client.ConsumeOptions{})
		s.Check(err)
		job, err := consumer.Next(t.Context())
		s.Check(err)
		s.Check(job.Term(t.Context(), "bad"))

		replayable := func() (count int) {
			for record, err := range s.Client.Groups().DeadRecords(t.Context(), "workers") {
				s.Check(err)
				if record.DeadLetterTopic != "" && !record.Gone {
					count++
				}
			}
			return count
		}
		if replayable() != 1 {
			t.Error("the dead letter cannot be replayed")
		}

		s.Check(s.Client.Topics().Delete(t.Context(), "copy"))
		s.wantRestored(topicrestore.Options{As: "copy", RepeatForGroups: true}, "a")
		if replayable() != 0 {
			t.Error("the dead letter would replay a record of a later topic")
		}
	})
}

func wantWarnings(t *testing.T, r *topicrestore.Result, texts ...string) {
	t.Helper()
	if !slices.EqualFunc(r.Warnings, texts, strings.Contains) {
		t.Errorf("the warnings are %q, want %q", r.Warnings, texts)
	}
}

func TestPlanNamesTheRecordsThatDoNotReturn(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		s.create(client.TopicSpec{MaxAge: 5 * time.Second})
		s.publish("a", "b", "c")
		_, err := s.Client.Schedule(t.Context(), "jobs", client.Record{}, client.Delay(time.Hour))
		s.Check(err)
		s.remove()
		time.Sleep(6 * time.Second)

		limited := topicrestore.Options{Settings: client.TopicSpec{MaxRecords: 1}}
		limited.Confirm = func(plan *topicrestore.Result) error {
			wantWarnings(t, plan, "scheduled records that are not restored: 1", "deletes ALL", "max_records deletes 2 ")
			return errNo
		}
		s.wantRefused(limited, errNo.Error(), dropped)

		result := s.wantRestored(topicrestore.Options{Changed: []string{"max_age"}}, "a", "b", "c")
		wantWarnings(t, result, "scheduled records")
	})
}

func TestCopyUndoesAPurgeButSurprisesNoGroup(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		s.publish("a")
		_, err := s.Client.Topics().Purge(t.Context(), "jobs")
		s.Check(err)

		purge := s.AwaitLeader().Replica.View().Applied()
		s.wantRefused(topicrestore.Options{}, fmt.Sprintf("--before %d --as NEW", purge), dropped)

		// The group appears only after the operator has agreed.
		o := topicrestore.Options{Entry: purge - 1, As: "old.jobs"}
		o.Confirm = func(*topicrestore.Result) error {
			s.createGroup("workers", "old.>")
			return nil
		}
		s.wantRefused(o, "repeat the records in it: workers", kept)

		o.Confirm = nil
		o.RepeatForGroups = true
		wantWarnings(t, s.wantRestored(o, "a"), "start at the first record: workers", "a permission only on old.jobs")
	})
}

func TestDamageAfterTheQuestionDropsTheImport(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		s.publish("a")
		s.remove()
		s.AwaitComplete()

		object := slices.Max(s.Objects("log"))
		damage := func(*topicrestore.Result) error { return os.Truncate(object, 100) }
		s.wantRefused(topicrestore.Options{Confirm: damage}, filepath.Base(object), dropped)
	})
}

func TestPurgeIsNotTakenForARemoval(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		purge := func() (advice string) {
			s.publish("a")
			_, err := s.Client.Topics().Purge(t.Context(), "jobs")
			s.Check(err)

			return fmt.Sprintf("--before %d --as NEW", s.AwaitLeader().Replica.View().Applied())
		}

		advice := purge()
		s.remove()
		wantWarnings(t, s.wantRestored(topicrestore.Options{}), advice)

		advice = purge()
		s.wantRefused(topicrestore.Options{}, advice, dropped)
	})
}
