package kafkatest

import "github.com/twmb/franz-go/pkg/kmsg"

// StaticJoin returns the first heartbeat of a static member with the consumer protocol. id is both its member id and
// its instance id.
func StaticJoin(group, id string, topics ...string) *kmsg.ConsumerGroupHeartbeatRequest {
	q := JoiningHeartbeat(group, id, "", topics...)
	q.InstanceID = &id
	return q
}
