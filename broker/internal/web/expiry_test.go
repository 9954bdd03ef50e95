package web_test

import (
	"context"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

func TestEveryNodeCountsTheExpiredJobsOfAGroup(t *testing.T) {
	withTroubleSite(t, brokertest.Options{Nodes: 3}, client.TopicSpec{Queue: true}, func(s *troubleSite) {
		brief := client.Record{TTL: time.Second}
		s.Publish("orders.eu", brief, brief, client.Record{})
		time.Sleep(2 * time.Second)
		s.work(succeed)
		time.Sleep(time.Minute)

		for _, n := range s.Nodes {
			get(webtest.Dial(s.t, n, "ops"), "metrics").Want(200, "waxwing_group_expired_records_total{group=\"billing\"} 2\n")
		}
		s.wantLost(0)
	})
}

func TestExpiredJobsAreCountedAndDeletedWithoutAWorker(t *testing.T) {
	withTroubleSite(t, brokertest.Options{Nodes: 3}, client.TopicSpec{Queue: true}, func(s *troubleSite) {
		brief := client.Record{TTL: time.Second}
		s.Publish("orders.eu", brief, brief, client.Record{TTL: time.Hour})
		time.Sleep(25 * time.Second)

		get(s.Client("ops"), "metrics").Want(200, "waxwing_group_expired_records_total{group=\"billing\"} 2\n")
		s.wantLost(0)

		info, err := s.Ops.Topics().Get(s.t.Context(), "orders.eu")
		if err != nil || info.Records != 1 {
			s.t.Errorf("the queue has %d records, want only the one that has not expired; %v", info.Records, err)
		}
	})
}

func TestErasureCountsAStartedJobAsLost(t *testing.T) {
	starts := map[string]func(*troubleSite){
		"running": func(s *troubleSite) {
			started := make(chan struct{})
			s.work(func(ctx context.Context, _ *client.Delivery) error {
				close(started)
				<-ctx.Done()
				return ctx.Err()
			})
			<-started
		},
		"taken over HTTPS": func(s *troubleSite) {
			s.Client("ops").Do("POST", "/v1/groups/billing/take?wait=1s", "").Want(200, `"lease"`)
		},
		"interrupted": func(s *troubleSite) {
			consumer, err := s.Ops.OpenConsumer(s.t.Context(), "billing", client.ConsumeOptions{})
			clienttest.Check(s.t, err)
			job, err := consumer.Next(s.t.Context())
			clienttest.Check(s.t, err)
			job.Release()
			clienttest.Check(s.t, consumer.Close())
		},
	}

	options := brokertest.Options{Nodes: 3, Change: func(o *node.Options) { o.Replica.EraseWithin = time.Minute }}
	for name, start := range starts {
		t.Run(name, func(t *testing.T) {
			withTroubleSite(t, options, client.TopicSpec{}, func(s *troubleSite) {
				logtest.Expect(s.t, "erasure deletes records")
				_, err := s.Ops.Groups().Alter(s.t.Context(), "billing", client.GroupSpec{AckWait: time.Hour})
				clienttest.Check(s.t, err)
				s.Publish("orders.eu", client.Record{TTL: 5 * time.Second})
				start(s)

				// Nobody starts this job, so it only expires.
				_, err = s.Ops.Groups().Pause(s.t.Context(), "billing")
				clienttest.Check(s.t, err)
				s.Publish("orders.eu", client.Record{TTL: 5 * time.Second})

				time.Sleep(time.Minute)
				s.wantLost(1)
				s.want(protocol.TroubleLosingJobs)
			})
		})
	}
}
