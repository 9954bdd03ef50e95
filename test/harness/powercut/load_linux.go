package powercut

import (
	"context"
	"fmt"
	"sync"

	"github.com/waxwing-mq/waxwing/client"
)

// load is a client that publishes whatever happens to the brokers' processes, and the journal of its records.
type load struct {
	journal journal
	client  *client.Client // nil = not started
	gate    gate           // open while the client may connect
	failed  chan error     // the first failure of a publisher

	ctx        context.Context
	cancel     context.CancelFunc
	publishers sync.WaitGroup
}

func newLoad(ctx context.Context) *load {
	l := &load{failed: make(chan error, partitions)}
	l.ctx, l.cancel = context.WithCancel(ctx)
	return l
}

// connect connects through the gate, and creates the topic.
func (l *load) connect(ctx context.Context, s *site, servers ...string) (err error) {
	if l.client, err = s.connect(ctx, publisherName, servers, l.gate.dial); err != nil {
		return fmt.Errorf("dial: %w", err)
	}
	if _, err := l.client.Topics().Create(ctx, topicName, client.TopicSpec{Partitions: partitions}); err != nil {
		return fmt.Errorf("create topic: %w", err)
	}
	l.journal.created()
	return nil
}

// startPublishers starts a publisher for each partition.
func (l *load) startPublishers(bodyMax int) {
	for p := range uint32(partitions) {
		l.publishers.Go(func() {
			if err := publish(l.ctx, l.client, &l.journal, p, bodyMax); err != nil {
				l.failed <- err
			}
		})
	}
}

// stopPublishers ends the publishers and their client.
func (l *load) stopPublishers() {
	l.cancel()
	l.publishers.Wait()
	if l.client != nil {
		l.client.Close(l.ctx) // unanswered publishes are not an error here
	}
}
