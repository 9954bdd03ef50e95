package integration

import (
	"errors"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func (s *site) wantCounts(job *client.Delivery, attempt, postponed uint64) {
	s.t.Helper()
	if job.Attempt != attempt || job.Postponed != postponed {
		s.t.Fatalf("got attempt %d after %d postponements, want %d after %d", job.Attempt, job.Postponed, attempt, postponed)
	}
}

func TestAPostponedJobKeepsItsAttemptAndItsPlace(t *testing.T) {
	suite.Need(t, suite.Check)
	spec := client.GroupSpec{MaxDeliver: 1, Order: protocol.OrderKey}
	withSite(t, "through a lost connection and a restart of all nodes", spec, func(s *site) {
		s.publish(client.Record{Key: []byte("a"), TTL: 20 * time.Second}, client.Record{Key: []byte("a")})
		member := s.join()
		job := s.expect(member, 0, 10*time.Second)

		s.Kill(s.follower.ID)
		began := time.Now()
		s.must(job.Postpone(time.Minute))
		s.Start(s.follower.ID)
		s.must(member.Flush(s.t.Context()))

		nodes := []string{"n1", "n2", "n3"}
		for _, id := range nodes {
			s.Stop(id)
		}
		s.Start(nodes...)

		s.publish(client.Record{Key: []byte("b")})
		s.expect(member, 2, 30*time.Second).Ack()

		job = s.expect(member, 0, time.Minute)
		s.wantCounts(job, 1, 1)
		if waited := time.Since(began); waited < time.Minute {
			s.t.Errorf("the job has returned after %v, want a minute", waited)
		}

		job.Ack()
		s.expect(member, 1, time.Second)
	})

	withSite(t, "beside a retry from the same batch", client.GroupSpec{}, func(s *site) {
		record := client.AtomicRecord{Topic: "jobs"}
		_, err := s.admin.PublishAtomic(s.t.Context(), record, record)
		s.must(err)

		member := s.join()
		postponed := s.expect(member, 0, 10*time.Second)
		failed := s.expect(member, 1, time.Second)
		s.must(postponed.Postpone(time.Second))
		failed.NackWith(client.NackOptions{Delay: new(2 * time.Second)})
		s.must(member.Close())

		// Both are due when the next member joins, so it gets them in one lease.
		time.Sleep(3 * time.Second)
		jobs, err := s.join().Fetch(s.t.Context(), 2, time.Second)
		s.must(err)
		if len(jobs) != 2 {
			s.t.Fatalf("got %d jobs, want 2", len(jobs))
		}

		s.wantCounts(jobs[0], 1, 1)
		s.wantCounts(jobs[1], 2, 0)
	})

	spec = client.GroupSpec{MaxDeliver: 2, Backoff: []time.Duration{time.Second, time.Hour}}
	withSite(t, "in the backoff and the dead record", spec, func(s *site) {
		s.publish(client.Record{})
		member := s.join()
		first := s.expect(member, 0, 10*time.Second)
		s.must(first.Postpone(-time.Second))

		second := s.expect(member, 0, time.Second)
		s.must(first.Postpone(time.Hour)) // A repeat must not hit the next delivery.
		second.Nack()

		last := s.expect(member, 0, 2*time.Second)
		s.wantCounts(last, 2, 1)
		if err := last.Postpone(366 * 24 * time.Hour); !errors.Is(err, client.ErrOptions) {
			s.t.Errorf("more than a year: got %v, want ErrOptions", err)
		}

		last.Nack()
		if p := s.position(); p.Retries != 1 || p.Parked != 1 {
			s.t.Errorf("got %+v, want 1 retry and 1 parked record", p)
		}

		for dead, err := range s.admin.Groups().DeadRecords(s.t.Context(), "workers") {
			s.must(err)
			if dead.Attempts != 2 {
				s.t.Errorf("the dead record has %d deliveries, want 2", dead.Attempts)
			}
		}

		s.replay(0)
		s.wantCounts(s.expect(member, 0, time.Second), 1, 0)
	})
}
