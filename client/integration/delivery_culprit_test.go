package integration

import (
	"fmt"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestOnlyTheCulpritDiesIfItsWorkerCloses(t *testing.T) {
	suite.Need(t, suite.Check)
	const culprit = 37

	for _, maxDeliver := range []uint64{1, 3} {
		withSite(t, fmt.Sprint(maxDeliver), client.GroupSpec{MaxDeliver: maxDeliver}, func(s *site) {
			s.publish(make([]client.Record, 100)...)

			// Like a worker that panics, it closes with all records that it has fetched and not handled.
			work := func() {
				worker := s.join()
				defer worker.Close()

				for {
					jobs, err := worker.Fetch(s.t.Context(), 100, 6*time.Second)
					s.must(err)
					if len(jobs) == 0 {
						return
					}

					for _, job := range jobs {
						if job.Offset == culprit {
							return
						}
						job.Ack()
					}
				}
			}
			for range maxDeliver + 2 {
				work()
			}

			if p := s.position(); p.Parked != 1 || p.Pending != 0 {
				s.t.Errorf("got %+v, want one dead record and none pending", p)
			}
		})
	}
}

func TestTheLastLeaseOfAStuckWorkerDoesNotTakeTheBlame(t *testing.T) {
	suite.Need(t, suite.Check)
	withSite(t, "two leases", client.GroupSpec{MaxDeliver: 1, AckWait: 10 * time.Second}, func(s *site) {
		worker := s.join()
		for offset := range int64(2) {
			s.publish(client.Record{})
			s.expect(worker, offset, 10*time.Second)
			time.Sleep(time.Second)
		}

		time.Sleep(10 * time.Second)
		if p := s.position(); p.Parked != 0 {
			s.t.Errorf("got %+v, want no dead record, since either one may be the cause", p)
		}
	})
}

// A watchdog kills a stuck worker while a suspect lies unread in its buffer.
func TestKillingAStuckWorkerKillsNoJobThatItNeverStarted(t *testing.T) {
	suite.Need(t, suite.Check)
	withSite(t, "fetch", client.GroupSpec{MaxDeliver: 1, AckWait: 2 * time.Second}, func(s *site) {
		s.publish(make([]client.Record, 100)...)
		time.Sleep(10 * time.Second)

		_, err := s.join().Fetch(s.t.Context(), 100, time.Second)
		s.must(err)
		time.Sleep(5 * time.Second)

		// The worker knows only this node, so it does not come back.
		s.Kill(s.follower.ID)
		time.Sleep(10 * time.Second)

		answer := s.Leader().Dial(s.t, "admin").Request(&protocol.GroupGet{Name: "workers"})
		if p := answer.(*protocol.ConsumerGroup).Info.Positions[0]; p.Parked > 0 {
			s.t.Errorf("got %+v, want no dead job", p)
		}
	})
}
