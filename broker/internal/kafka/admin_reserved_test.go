package kafka_test

import (
	"errors"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
)

func (s *tierSite) propose(cmd []byte) apply.Result {
	s.t.Helper()
	r, _, err := s.cluster.AwaitLeader().Replica.ProposeAndWait(s.t.Context(), cmd)
	if err != nil || !r.Status.Done() {
		s.t.Fatalf("got %+v, %v, want a success", r, err)
	}

	return r
}

func TestNoProtocolCreatesATopicThatIsBeingRestored(t *testing.T) {
	const why = "topic orders is being restored"

	withTierSite(t, func(t *testing.T, s *tierSite) {
		ctx := t.Context()
		id := s.propose(state.Encode(&state.BeginImport{Name: "orders", By: "admin",
			Ranges: []topic.OffsetRange{{From: 1000, End: 1000}}})).Incarnation

		_, _, err := s.native.Topics().CreateIfMissing(ctx, "orders", client.TopicSpec{})
		s.says(err, why)
		s.says(s.native.Topics().Check(ctx, client.TopicCheck{Name: "orders"}), why)
		s.https.Do("PUT", "/v1/topics/orders", `{}`).Want(409, why)
		for _, validate := range []bool{true, false} {
			code := console{s.k, "orders", validate}.create(1, -1, "")
			if code != api.PolicyViolation {
				t.Errorf("Kafka's create, validate %v: got code %d, want %d", validate, code, api.PolicyViolation)
			}
		}

		// To publishers the topic is missing, although an auto_create rule covers it.
		_, err = s.native.Publish(ctx, "orders", client.Record{})
		s.says(err, why)
		if !errors.Is(err, client.ErrNotFound) {
			t.Errorf("publish: got %v, want %v", err, client.ErrNotFound)
		}

		s.https.Do("POST", "/v1/topics/orders/records", "x", "Content-Type", "text/plain").Want(404, why)
		metadata := kafkatest.Do[*kmsg.MetadataResponse](s.k, &kmsg.MetadataRequest{Version: 12, AllowAutoTopicCreation: true,
			Topics: []kmsg.MetadataRequestTopic{{Topic: new("orders")}, {TopicID: api.TopicID(id)}}})
		if byName, byID := metadata.Topics[0], metadata.Topics[1]; byName.ErrorCode != api.UnknownTopicOrPartition ||
			byID.ErrorCode != api.UnknownTopicID {
			t.Errorf("Kafka's metadata: got %+v, want two unknown topics", metadata.Topics)
		}

		s.propose(state.Encode(&state.EndImport{ID: id, By: "admin"}))
		for range 10 {
			time.Sleep(time.Second)
			if rate := s.info().RecordsPerSecond; rate != 0 {
				t.Fatalf("the restored offsets count as %v published records a second, want 0", rate)
			}
		}

		ack, err := s.native.Publish(ctx, "orders", client.Record{})
		if err != nil || ack.Offset != 1000 {
			t.Errorf("the same publisher afterwards: got %+v, %v, want offset 1000", ack, err)
		}
	})
}
