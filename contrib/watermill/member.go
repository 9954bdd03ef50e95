package waxwingwatermill

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol/setting"
)

// member reads in a consumer group. The broker repeats failed messages.
type member struct{ *client.Consumer }

func (s *Subscriber) openMember(ctx context.Context, topic string) (reader, error) {
	if err := s.ensureGroup(ctx, topic); err != nil {
		return nil, err
	}
	consumer, err := s.client.OpenConsumer(ctx, s.groupOf(topic), client.ConsumeOptions{Window: s.opts.Window})
	return member{consumer}, err
}

func (s *Subscriber) groupOf(topic string) string { return s.opts.Group + "." + topic }

// ensureGroup only creates what is missing, because creating needs other rights than consuming.
func (s *Subscriber) ensureGroup(ctx context.Context, topic string) error {
	info, err := s.client.Groups().Get(ctx, s.groupOf(topic))
	if errors.Is(err, client.ErrNotFound) {
		info, err = s.createGroup(ctx, topic)
	}
	if err != nil {
		return err
	}

	if !slices.Equal(info.Topics, []string{topic}) {
		return fmt.Errorf("subscribe to %q: group %q %w for %q; choose another Group", topic, info.Name,
			client.ErrExists, info.Topics)
	}

	declared := client.GroupSpec{Order: s.opts.GroupSpec.Order, Filters: s.opts.GroupSpec.Filters}
	if err := setting.CheckDeclaredGroup(info.Name, &info.GroupSpec, &declared); err != nil {
		return fmt.Errorf("subscribe to %q: %w: %w", topic, client.ErrExists, err)
	}
	return nil
}

func (s *Subscriber) createGroup(ctx context.Context, topic string) (client.GroupInfo, error) {
	name := s.groupOf(topic)
	spec := s.opts.GroupSpec
	spec.Topics = []string{topic}
	info, _, err := s.client.Groups().CreateIfMissing(ctx, name, spec, s.opts.From)
	if !errors.Is(err, client.ErrNotFound) {
		return info, err
	}

	// The group's topic is missing. Create it and try again.
	if _, _, err := s.client.Topics().CreateIfMissing(ctx, topic, client.TopicSpec{}); err != nil {
		return info, err
	}

	info, _, err = s.client.Groups().CreateIfMissing(ctx, name, spec, s.opts.From)
	return info, err
}

func (m member) deliverNext(ctx context.Context, out chan<- *message.Message) error {
	d, err := m.Next(ctx)
	if err != nil {
		return err
	}

	stop := d.KeepAlive()
	defer stop()

	switch {
	case deliver(ctx, &d.Message, out):
		d.Ack()
	case ctx.Err() == nil:
		d.Nack()
	default: // the subscription is ending, so this delivery does not count as an attempt
		d.Release()
	}

	return nil
}
