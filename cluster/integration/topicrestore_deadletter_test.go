package integration

import (
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/topicrestore"
)

func TestRunningMemberGetsAReplayAfterItsQueueAndDeadLettersReturn(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		ctx := t.Context()
		groups := s.Client.Groups()

		s.create(client.TopicSpec{Queue: true})
		_, err := s.Client.Topics().Create(ctx, "dead", client.TopicSpec{})
		s.Check(err)
		_, err = groups.Create(ctx, "workers", client.GroupSpec{Topics: []string{"jobs"}, DeadLetter: "dead"},
			client.Start{})
		s.Check(err)

		member, err := s.Client.OpenConsumer(ctx, "workers", client.ConsumeOptions{})
		s.Check(err)
		defer member.Close()

		fetch := func(want string) *client.Delivery {
			t.Helper()
			got, err := member.Fetch(ctx, 10, time.Minute)
			if err != nil || len(got) != 1 || string(got[0].Body) != want {
				t.Fatalf("got %d deliveries and %v, want only %q", len(got), err, want)
			}
			return got[0]
		}

		s.publish("bad")
		s.Check(fetch("bad").Term(ctx, "rejected"))
		s.publish("good")
		s.Check(fetch("good").AckSync(ctx))

		s.remove()
		s.Check(s.Client.Topics().Delete(ctx, "dead"))
		s.wantRestored(topicrestore.Options{Topic: "dead"}, "bad")
		s.wantRestored(topicrestore.Options{}, "bad", "good")
		time.Sleep(time.Minute) // In this virtual time, the queue deletes all that no group needs.

		for dead, err := range groups.DeadRecords(ctx, "workers") {
			s.Check(err)
			if dead.Gone || dead.DeadLetterTopic != "dead" {
				t.Fatalf("got %+v, want a dead letter that has its original", dead)
			}

			_, err = groups.Replay(ctx, "workers", dead)
			s.Check(err)
		}
		fetch("bad")
	})
}
