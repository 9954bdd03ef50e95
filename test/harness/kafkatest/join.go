package kafkatest

import "github.com/twmb/franz-go/pkg/kmsg"

// StaticJoin returns the first heartbeat of a static member with the consumer protocol. id is both its member id and
// its instance id.
func StaticJoin(group, id string, topics ...string) *kmsg.ConsumerGroupHeartbeatRequest {
	q := JoiningHeartbeat(group, id, "", topics...)
	q.InstanceID = &id
	return q
}

// ClassicJoin returns the join of a new classic consumer, in a version that takes only one step. Its session lasts
// half an hour.
func ClassicJoin(group string, topics ...string) *kmsg.JoinGroupRequest {
	subscription := kmsg.ConsumerMemberMetadata{Topics: topics}
	return &kmsg.JoinGroupRequest{Version: 3, Group: group, ProtocolType: "consumer",
		SessionTimeoutMillis: 30 * 60 * 1000, RebalanceTimeoutMillis: 60 * 1000,
		Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: subscription.AppendTo(nil)}}}
}
