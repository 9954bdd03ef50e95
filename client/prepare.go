package client

import (
	"context"
	"fmt"
)

// PreparePublish checks that the client may publish to a topic, and that the topic exists. With ToPartition, it also
// checks that partition. Call it before you take records from a source that cannot take them back.
//
// It publishes nothing, but creates a missing topic wherever Publish would. The result may come from the client's
// cache, and a later publish can still fail. Errors are those of Publish, except *UnknownOutcomeError. It is safe for
// concurrent use.
func (c *Client) PreparePublish(ctx context.Context, topicName string, opts ...PublishOption) error {
	if ctx.Err() != nil {
		return fmt.Errorf("publish %q: %w", topicName, contextError(ctx))
	}

	p := c.producer
	p.mu.Lock()
	defer p.mu.Unlock()

	t, err := p.topicLocked(topicName)
	if err != nil {
		return err
	}
	if err := p.awaitTopicLocked(ctx, t); err != nil {
		return err
	}

	opt := optionsOf(opts)
	_, _, err = t.choosePartition(nil, &opt)
	return err
}
