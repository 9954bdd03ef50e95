package waxwinggocloud

import (
	"context"
	"maps"
	"slices"

	"gocloud.dev/pubsub"
	"gocloud.dev/pubsub/batcher"
	"gocloud.dev/pubsub/driver"

	"github.com/waxwing-mq/waxwing/client"
)

// TopicOptions change how messages are published.
type TopicOptions struct {
	// KeyName names the metadata whose value is also the key of the record. Default: records have no key.
	KeyName string
}

// sendsMax is how many messages of a topic are in flight at most. Further calls of Send wait.
const sendsMax = 4096

// OpenTopic returns a topic. It does not contact the broker. Send returns when the message is durable.
func OpenTopic(c *client.Client, name string, opts TopicOptions) *pubsub.Topic {
	// In a batch of package pubsub, all messages would share one error, even if some were stored. So batching is left to
	// the client.
	return pubsub.NewTopic(newTopic(c, name, opts), &batcher.Options{MaxBatchSize: 1, MaxHandlers: sendsMax})
}

type topic struct {
	clientDriver
	name string
	opts TopicOptions
}

func newTopic(c *client.Client, name string, opts TopicOptions) driver.Topic {
	return &topic{clientDriver{c}, name, opts}
}

func (t *topic) SendBatch(ctx context.Context, messages []*driver.Message) error {
	for _, m := range messages {
		if err := t.send(ctx, m); err != nil {
			return err
		}
	}
	return nil
}

func (t *topic) send(ctx context.Context, m *driver.Message) error {
	r := t.recordOf(m)
	if m.BeforeSend != nil {
		if err := m.BeforeSend(as(&r)); err != nil {
			return err
		}
	}

	ack, err := t.client.Publish(ctx, t.name, r)
	if err != nil || m.AfterSend == nil {
		return err
	}
	return m.AfterSend(as(ack))
}

func (t *topic) recordOf(m *driver.Message) client.Record {
	r := client.Record{Body: m.Body}
	if r.Body == nil { // a nil body would be a tombstone
		r.Body = []byte{}
	}

	for _, name := range slices.Sorted(maps.Keys(m.Metadata)) {
		r.Headers = append(r.Headers, client.Header{Name: name, Value: []byte(m.Metadata[name])})
	}
	if key, ok := m.Metadata[t.opts.KeyName]; ok && t.opts.KeyName != "" {
		r.Key = []byte(key)
	}
	return r
}

// IsRetryable is always false. The client has already retried, and a retry by package pubsub could store the record
// twice.
func (*topic) IsRetryable(error) bool { return false }

func (*topic) Close() error { return nil }
