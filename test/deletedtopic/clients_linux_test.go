package deletedtopic

import (
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
)

// neighbour keeps publishing to the topic other. No publish may fail.
type neighbour struct {
	acknowledged atomic.Int64
	stop         func() // waits for the last publish
}

func (s *site) startNeighbour() *neighbour {
	ctx, cancel := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	n := &neighbour{stop: func() {
		cancel()
		running.Wait()
	}}
	s.t.Cleanup(n.stop)

	running.Go(func() {
		for range tick.NowAndEvery(ctx, 20*time.Millisecond) {
			_, err := s.shop.Publish(s.t.Context(), "other", client.Record{Body: []byte("news")})
			if err != nil {
				s.t.Errorf("publish to another topic: %v", err)
				continue
			}
			n.acknowledged.Add(1)
		}
	})

	return n
}

func (s *site) createGroup(name string) {
	spec := client.GroupSpec{Topics: []string{orders}, AckWait: time.Hour}
	_, err := s.admin.Groups().Create(s.t.Context(), name, spec, client.Earliest())
	must(s.t, err)
}

func (s *site) join(group string) *client.Consumer {
	member, err := s.admin.OpenConsumer(s.t.Context(), group, client.ConsumeOptions{})
	must(s.t, err)

	return member
}

func (s *site) next(member *client.Consumer) *client.Delivery {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), poll.Timeout)
	defer cancel()

	delivery, err := member.Next(ctx)
	must(s.t, err)

	return delivery
}

// consumeSome acknowledges some of the records, and returns the others. It holds every tenth one that it gets, so the
// group's position is more than an ack floor.
func (s *site) consumeSome(member *client.Consumer, records map[position]string) (unsettled map[position]string) {
	unsettled = maps.Clone(records)
	for i := range 50 {
		delivery := s.next(member)
		if i%10 != 5 {
			must(s.t, delivery.AckSync(s.t.Context()))
			delete(unsettled, position{delivery.Partition, delivery.Offset})
		}
	}

	return unsettled
}

// consumeRest checks that a member gets exactly the unsettled records from the restored topic.
func (s *site) consumeRest(member *client.Consumer, unsettled map[position]string) {
	restored, err := s.admin.Topics().Get(s.t.Context(), orders)
	must(s.t, err)

	for missing := maps.Clone(unsettled); len(missing) > 0; {
		delivery := s.next(member)
		at := position{delivery.Partition, delivery.Offset}
		if unsettled[at] == "" {
			s.t.Fatalf("the member gets the record at %+v, which was settled or gone before the removal", at)
		}
		delivery.Ack()

		// The member may still have records of the removed topic in its buffer.
		if delivery.Incarnation == restored.Incarnation {
			delete(missing, at)
		}
	}
}

// commitKafkaOffset commits an offset in partition 0 of orders.
func (s *site) commitKafkaOffset(group string, offset int64) {
	partitions := []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset, LeaderEpoch: -1}}
	answer := kafkatest.Do[*kmsg.OffsetCommitResponse](s.dialKafka("admin"), &kmsg.OffsetCommitRequest{Version: 8,
		Group: group, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{Topic: orders, Partitions: partitions}}})
	checkEqual(s.t, "the error code of the commit", answer.Topics[0].Partitions[0].ErrorCode, 0)
}

// checkRecreated checks that a subscription at the end of the removed topic is told so before it gets any record.
func (s *site) checkRecreated(subscription *client.Subscription) {
	ctx, cancel := context.WithTimeout(s.t.Context(), poll.Timeout)
	defer cancel()

	_, err := subscription.Next(ctx)
	if !errors.Is(err, client.ErrRecreated) {
		s.t.Fatalf("the subscription gives %v, want ErrRecreated", err)
	}
}
