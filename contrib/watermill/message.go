package waxwingwatermill

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/waxwing-mq/waxwing/client"
)

// UUIDHeader holds the UUID of a message, as in Watermill's Pub/Sub for Kafka. A record without it gets its position
// as UUID: TOPIC/INCARNATION/PARTITION/OFFSET.
const UUIDHeader = "_watermill_message_uuid"

type recordKey struct{}

// FromContext returns the record of a received message, with its key, offset and verified publisher. Pass the context
// of the message. For other contexts the result is nil.
func FromContext(ctx context.Context) *client.Message {
	r, _ := ctx.Value(recordKey{}).(*client.Message)
	return r
}

func recordOf(m *message.Message) client.Record {
	r := client.Record{Body: m.Payload}
	if r.Body == nil { // a nil body would be a tombstone
		r.Body = []byte{}
	}

	for _, name := range slices.Sorted(maps.Keys(m.Metadata)) {
		r.Headers = append(r.Headers, client.Header{Name: name, Value: []byte(m.Metadata[name])})
	}
	r.Headers.Set(UUIDHeader, m.UUID)
	return r
}

// messageOf copies the body, because handlers may change a payload.
func messageOf(ctx context.Context, r *client.Message) *message.Message {
	id := r.Headers.Get(UUIDHeader)
	if id == "" {
		id = fmt.Sprintf("%s/%d/%d/%d", r.Topic, r.Incarnation, r.Partition, r.Offset)
	}

	m := message.NewMessageWithContext(context.WithValue(ctx, recordKey{}, r), id, bytes.Clone(r.Body))
	for _, h := range slices.Backward(r.Headers) { // the first value of a name counts
		m.Metadata[h.Name] = string(h.Value)
	}
	delete(m.Metadata, UUIDHeader)
	return m
}

// deliver sends a record to out, waits for the handler or the end of ctx, and reports whether it was acknowledged.
func deliver(ctx context.Context, r *client.Message, out chan<- *message.Message) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	m := messageOf(ctx, r)
	select {
	case out <- m:
	case <-ctx.Done():
		return false
	}

	select {
	case <-m.Acked():
	case <-m.Nacked():
	case <-ctx.Done():
	}

	// Nack returns false if the message is already acknowledged. So an Ack counts even if ctx has ended at the same time.
	nacked := m.Nack()
	return !nacked
}
