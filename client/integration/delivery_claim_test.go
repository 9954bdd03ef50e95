package integration

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestAMemberCannotSettleWhatItNeverGot(t *testing.T) {
	suite.Need(t, suite.Check)
	elect := func(s *site) {
		s.Stop(s.Leader().ID)
		s.AwaitLeader()
	}

	for name, prepare := range map[string]func(*site){
		"a new record": func(s *site) { s.publish(client.Record{}) },
		"the retry of another member": func(s *site) {
			s.publish(client.Record{})
			s.expect(s.join(), 0, 10*time.Second).NackWith(client.NackOptions{Delay: new(time.Hour)})
			time.Sleep(time.Second)
		},
		"a record from after the election": func(s *site) {
			time.Sleep(time.Second)
			elect(s)
			time.Sleep(time.Second)
			s.publish(client.Record{})
		},
		"too long after the election": func(s *site) {
			s.publish(client.Record{})
			elect(s)
			time.Sleep(protocol.RejoinTime + time.Second)
		},
	} {
		withSite(t, name, client.GroupSpec{}, func(s *site) {
			prepare(s)
			_, err := s.admin.Groups().Pause(s.t.Context(), "workers")
			s.must(err)

			liar := s.follower.Dial(s.t, "liar")
			for _, attempt := range []uint64{1, 2} {
				liar.Request(&protocol.Consume{Sub: attempt, Group: "workers", Member: [16]byte{byte(attempt)}, Window: 1,
					Held: []protocol.HeldRecord{{ID: s.partition, Attempt: attempt}}})
				liar.Request(&protocol.Settle{Sub: attempt,
					Items: []protocol.Settlement{{Op: protocol.SettleAck, ID: s.partition, Count: 1, Attempt: attempt}}})
			}

			if p := s.position(); p.Pending != 1 {
				s.t.Errorf("got %+v, want the record to be pending", p)
			}
		})
	}
}

// Consume acknowledges a record when its handler returns, also if the handler has given the record back.
func TestAnAcknowledgementDoesNotUndoANack(t *testing.T) {
	suite.Need(t, suite.Check)
	withSite(t, "after the nack is stored", client.GroupSpec{}, func(s *site) {
		s.publish(client.Record{})
		job := s.expect(s.join(), 0, 10*time.Second)
		job.NackWith(client.NackOptions{Delay: new(time.Hour)})
		time.Sleep(time.Second)

		s.must(job.AckSync(s.t.Context()))
		if p := s.position(); p.Pending != 1 {
			s.t.Errorf("got %+v, want the record to wait for its retry", p)
		}
	})

	withSite(t, "nor a release", client.GroupSpec{}, func(s *site) {
		s.publish(client.Record{})
		ctx, stop := context.WithTimeout(s.t.Context(), 10*time.Second)
		defer stop()

		// The record returns with the same delivery number while the first handler still runs.
		var runs atomic.Int32
		handle := func(ctx context.Context, job *client.Delivery) error {
			if runs.Add(1) == 1 {
				job.Release()
				time.Sleep(time.Second)
				return nil
			}

			<-ctx.Done()
			return ctx.Err()
		}
		_ = s.admin.Consume(ctx, "workers", client.ConsumeOptions{Concurrency: 2}, handle)

		if p := s.position(); p.Pending != 1 {
			s.t.Errorf("got %+v, want the record to be pending", p)
		}
	})
}
