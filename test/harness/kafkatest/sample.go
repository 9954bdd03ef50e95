package kafkatest

import (
	"reflect"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Sample returns a request with the name in every string. Its outer arrays have outer elements, and the others inner.
func Sample(key kmsg.Key, version int16, name string, outer, inner int) kmsg.Request {
	q := key.Request()
	fill(reflect.ValueOf(q).Elem(), name, outer, inner)
	q.SetVersion(version)
	switch q := q.(type) {
	case *kmsg.ProduceRequest:
		q.TransactionID, q.Acks = nil, -1
	case *kmsg.JoinGroupRequest:
		q.SessionTimeoutMillis = 10_000
	}
	return q
}

// JoiningHeartbeat returns the request with which a member of the consumer protocol joins. regex may be empty.
func JoiningHeartbeat(group, member, regex string, names ...string) *kmsg.ConsumerGroupHeartbeatRequest {
	q := &kmsg.ConsumerGroupHeartbeatRequest{Version: 1, Group: group, MemberID: member, RebalanceTimeoutMillis: 60_000,
		SubscribedTopicNames: names, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{}}
	if regex != "" {
		q.SubscribedTopicRegex = &regex
	}

	return q
}

func fill(v reflect.Value, name string, elements, inner int) {
	if d, ok := v.Addr().Interface().(interface{ Default() }); ok {
		d.Default()
	}
	switch v.Kind() {
	case reflect.String:
		v.SetString(name)
	case reflect.Pointer:
		v.Set(reflect.ValueOf(new(name)))
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), elements, elements))
		for i := range elements {
			fill(v.Index(i), name, inner, 1)
		}
	case reflect.Struct:
		for _, f := range v.Fields() {
			if f.CanSet() {
				fill(f, name, elements, inner)
			}
		}
	case reflect.Int8:
		if kind, ok := v.Addr().Interface().(*kmsg.ConfigResourceType); ok {
			*kind = kmsg.ConfigResourceTypeTopic
		}
	}
}
