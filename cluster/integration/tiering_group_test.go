package integration

import (
	"context"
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
