package integration

import (
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// skipped has the counts of a position under their names in JSON, which are promised.
type skipped struct{ Expired, Filtered, Removed, Pending int }

func (s *site) wantSkipped(want skipped) {
	s.t.Helper()
	text, err := json.Marshal(s.position())
	s.must(err)

	var got skipped
	s.must(json.Unmarshal(text, &got))
	if got != want {
		s.t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestSkippedRecordsAreCounted(t *testing.T) {
	suite.Need(t, suite.Check)
	// With an order the leader reads the records. Without one, only the node of the member does.
	for name, spec := range map[string]client.GroupSpec{"no order": {}, "by key": {Order: protocol.OrderKey}} {
		withSite(t, "expired, "+name, spec, func(s *site) {
			s.publish(client.Record{TTL: time.Second}, client.Record{TTL: time.Second}, client.Record{})
			time.Sleep(2 * time.Second)

			s.expect(s.join(), 2, 10*time.Second).Ack()
			s.wantSkipped(skipped{Expired: 2})
		})

		withSite(t, "an erased retry, "+name, spec, func(s *site) {
			s.publish(client.Record{TTL: 8 * time.Second})
			worker := s.join()
			s.expect(worker, 0, 10*time.Second).NackWith(client.NackOptions{Delay: new(30 * time.Second)})

			time.Sleep(10 * time.Second)
			_, err := admin.New(s.admin).Storage().Erase(s.t.Context())
			s.must(err)
			_, err = worker.Fetch(s.t.Context(), 1, 30*time.Second)
			s.must(err)
			s.wantSkipped(skipped{Removed: 1})
		})
	}

	withSite(t, "filtered", client.GroupSpec{Filters: []protocol.HeaderFilter{{Name: "region"}}}, func(s *site) {
		s.publish(make([]client.Record, 3)...)
		_, err := s.join().Fetch(s.t.Context(), 1, 6*time.Second)
		s.must(err)
		s.wantSkipped(skipped{Filtered: 3})
	})

	withSite(t, "not on the word of a client", client.GroupSpec{}, func(s *site) {
		s.publish(client.Record{})
		member := s.follower.Dial(s.t, "liar")
		member.Send(&protocol.Consume{Sub: 1, Group: "workers", Window: 1})
		time.Sleep(6 * time.Second)

		member.Send(&protocol.Settle{Sub: 1, Items: []protocol.Settlement{
			{Op: protocol.SettleAck, ID: s.partition, Count: 1, Attempt: 1, Reason: "expired"}}})
		s.wantSkipped(skipped{})
	})
}

// For a replay, the leader reads the records behind the dead one again.
func TestARecordDoesNotExpireWhileAMemberHasIt(t *testing.T) {
	suite.Need(t, suite.Check)
	withSite(t, "by key", client.GroupSpec{Order: protocol.OrderKey}, func(s *site) {
		s.publish(client.Record{}, client.Record{TTL: 8 * time.Second})
		worker := s.join()
		s.must(s.expect(worker, 0, 10*time.Second).Term(s.t.Context(), "bad"))
		slow := s.expect(worker, 1, time.Second)

		time.Sleep(10 * time.Second)
		s.replay(0)
		s.expect(worker, 0, time.Second).Ack()
		time.Sleep(time.Second)

		slow.Nack()
		s.expect(worker, 1, 5*time.Second)
	})
}

func TestExpiredRecordsAreSkippedInFewCommits(t *testing.T) {
	suite.Need(t, suite.Check)
	const expired = 3000

	withSite(t, "a member that wants one record", client.GroupSpec{}, func(s *site) {
		s.publish(slices.Repeat([]client.Record{{TTL: time.Second}}, expired)...)
		s.publish(client.Record{})
		time.Sleep(2 * time.Second)
		before := s.Leader().Replica.View().Applied()

		answer := s.follower.Dial(s.t, "admin").Request(&protocol.Take{Group: "workers", Max: 1, WaitMs: 20_000})
		if taken, ok := answer.(*protocol.Taken); !ok || len(taken.Runs) != 1 || taken.Runs[0].Offset != expired {
			s.t.Fatalf("got %+v, want the live record", answer)
		}

		s.wantSkipped(skipped{Expired: expired, Pending: 1})
		if commits := s.Leader().Replica.View().Applied() - before; commits > 50 {
			s.t.Errorf("skipping %d records took %d commits", expired, commits)
		}
	})
}
