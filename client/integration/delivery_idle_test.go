package integration

import (
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestAnIdleWorkerGetsAReplayAtOnce(t *testing.T) {
	suite.Need(t, suite.Check)
	for name, spec := range map[string]client.GroupSpec{"no order": {}, "by key": {Order: protocol.OrderKey}} {
		withSite(t, name, spec, func(s *site) {
			s.publish(client.Record{Key: []byte("a")})
			worker := s.join()
			s.must(s.expect(worker, 0, 10*time.Second).Term(s.t.Context(), "bad"))

			time.AfterFunc(40*time.Second, func() { s.replay(0) })
			s.expect(worker, 0, 41*time.Second)
			time.Sleep(time.Second)
		})
	}
}

func TestADeletedRetryHoldsUpNoRecord(t *testing.T) {
	suite.Need(t, suite.Check)
	for name, spec := range map[string]client.GroupSpec{
		"by key":        {Order: protocol.OrderKey},
		"one in flight": {MaxInFlight: 1},
	} {
		withSite(t, name, spec, func(s *site) {
			_, err := s.admin.Topics().Alter(s.t.Context(), "jobs", client.TopicSpec{MaxAge: 100 * time.Second})
			s.must(err)
			s.publish(client.Record{Key: []byte("a"), Body: make([]byte, 300<<10)})
			worker := s.join()
			s.expect(worker, 0, 10*time.Second).NackWith(client.NackOptions{Delay: new(time.Hour)})

			time.Sleep(time.Minute)
			s.publish(client.Record{Key: []byte("a")})
			s.expect(worker, 1, time.Minute)
		})
	}
}
