package integration

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/golden"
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

func TestPostponingWaitsForTheUpgradeAndHarmsNoJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := golden.Unpack(t, filepath.Join(golden.Set(t, format.First), "alone.tar.gz"))
		time.Sleep(10 * time.Minute) // The folder was written at about this time.

		s := &site{t: t, Cluster: brokertest.StartCluster(t, brokertest.Options{Memory: true, Dir: dir})}
		c := s.Native("a")
		_, err := c.Topics().Create(t.Context(), "limited", client.TopicSpec{})
		s.must(err)
		_, err = c.Publish(t.Context(), "limited", client.Record{})
		s.must(err)
		spec := client.GroupSpec{Topics: []string{"limited"}, MaxDeliver: 1}
		_, err = c.Groups().Create(t.Context(), "limited", spec, client.Earliest())
		s.must(err)

		// A program that closes its consumer because of the refusal must leave the job its only attempt.
		consumer, err := c.OpenConsumer(t.Context(), "limited", client.ConsumeOptions{})
		s.must(err)
		err = s.expect(consumer, 0, 10*time.Second).Postpone(time.Minute)
		if err == nil {
			t.Fatal("a fetched job was postponed before cluster version 2")
		}
		s.must(consumer.Close())

		// The broker refuses a client that does not look at LEASED.
		raw := s.Leader().Dial(t, "a")
		raw.Request(&protocol.Consume{Sub: 1, Group: "limited", Window: 1, Buffers: true})
		raw.Receive() // the recall
		item := protocol.Settlement{Op: protocol.SettlePostpone, Count: 1, Attempt: 1, HasDelay: true}
		for _, request := range []protocol.Message{
			&protocol.Settle{Sub: 1, Items: []protocol.Settlement{item}},
			&protocol.TakeSettle{Group: "limited", Items: []protocol.TakeSettlement{{Settlement: item}}},
		} {
			answer := raw.Request(request)
			if brokertest.Code(answer) != protocol.CodeUnsupported {
				t.Errorf("%v: got %+v, want unsupported", request.Kind(), answer)
			}
		}

		ctx, stop := context.WithTimeout(t.Context(), 2*time.Minute)
		defer stop()

		var codes []protocol.Code
		onError := func(_ *client.Delivery, err error) error {
			rejected, ok := errors.AsType[*client.RejectedError](err)
			if !ok {
				return err
			}

			codes = append(codes, rejected.Code)
			if len(codes) == 2 {
				return admin.New(c).Cluster().FinalizeUpgrade(ctx, 2)
			}
			return nil
		}

		var began time.Time
		var runs []time.Duration
		handle := func(_ context.Context, job *client.Delivery) error {
			if began.IsZero() {
				began = time.Now()
				return job.Postpone(time.Minute)
			}

			runs = append(runs, time.Since(began).Round(time.Second))
			if job.Postponed > 0 {
				stop()
			}
			return fmt.Errorf("rate limit: %w", client.Postpone(time.Minute))
		}
		err = c.Consume(ctx, "limited", client.ConsumeOptions{OnError: onError}, handle)

		want := []time.Duration{5 * time.Second, 10 * time.Second, 70 * time.Second}
		if !slices.Equal(runs, want) {
			t.Errorf("the job has returned after %v, want %v; Consume says: %v", runs, want, err)
		}
		if !slices.Equal(codes, []protocol.Code{protocol.CodeUnsupported, protocol.CodeUnsupported}) {
			t.Errorf("OnError got %v, want unsupported twice", codes)
		}

		// The last handler has postponed its job while Consume was stopping.
		info, err := c.Groups().Get(t.Context(), "limited")
		s.must(err)
		waiting := info.Retries.List
		if len(waiting) != 1 || !waiting[0].Postponed || !waiting[0].Due.After(time.Now()) {
			t.Errorf("got %+v, want the job to be postponed", waiting)
		}
	})
}
