package session

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/broker/internal/request"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// patternsMax is how many patterns one subscription may have.
const patternsMax = 64

// Subscribe opens a subscription. SUBSCRIBED is queued before the first DELIVER.
func (c *Caller) Subscribe(id uint64, m *protocol.Subscribe) (protocol.Message, *request.Error) {
	patterns, fail := c.patternsOf(m)
	if fail != nil {
		return nil, fail
	}
	s := newSubscription(c, m, patterns)
	if fail := s.begin(m); fail != nil {
		return nil, fail
	}
	if fail := c.follow(len(s.cursors)); fail != nil {
		return nil, fail
	}
	if fail := s.open(c, m.Sub, s); fail != nil {
		c.Account.unfollow(len(s.cursors))
		return nil, fail
	}
	c.Node.Metrics.Subscriptions.Inc()
	s.answer(id)
	s.start(s.loop)
	return nil, nil
}

// patternsOf parses the patterns.
func (c *Caller) patternsOf(m *protocol.Subscribe) ([]topic.Pattern, *request.Error) {
	if len(m.Patterns) == 0 || len(m.Patterns) > patternsMax {
		return nil, request.Invalid("a subscription must have 1 to %d patterns, not %d", patternsMax, len(m.Patterns))
	}
	var patterns []topic.Pattern
	for _, text := range m.Patterns {
		p, err := topic.ParsePattern(text)
		if err != nil {
			return nil, request.From(c.Node.Logger, err)
		}
		patterns = append(patterns, p)
	}
	if m.Start > protocol.StartAgo {
		return nil, request.Invalid("unknown start kind %d", m.Start)
	}
	return patterns, nil
}

// Credit lets a subscription deliver more. Credit for one that has ended is ignored.
func (c *Caller) Credit(_ uint64, credit *protocol.Credit) error {
	if s, ok := c.Stream(credit.Sub).(*subscription); ok {
		s.grant(credit.Bytes, credit.Records)
	}
	return nil
}

// StartOf is the offset at which a new subscription, or a new group, begins in a partition.
func (n *Node) StartOf(start protocol.StartKind, value int64, id topic.PartitionID, p state.Partition) (topic.Offset,
	*request.Error) {
	log := n.Store
	end := log.NextOffset(id)
	switch start {
	case protocol.StartLatest:
		return n.stableEnd(id), nil
	case protocol.StartEarliest:
		return p.Low, nil
	case protocol.StartTail:
		if value < 0 {
			return 0, request.Invalid("cannot start at the last %d records; the number must be positive", value)
		}
		return max(p.Low, n.stableEnd(id)-topic.Offset(value)), nil
	case protocol.StartTime, protocol.StartAgo:
		if start == protocol.StartAgo {
			value = n.Replica.LogTimeMs() - min(max(value, 0), 1<<50)
		}
		at, err := log.OffsetAt(id, value)
		if err != nil {
			return 0, n.ReadError(id, p.Low, err)
		}
		return max(p.Low, at), nil
	case protocol.StartOffset:
		if at := topic.Offset(value); at < 0 || at > end {
			return 0, request.New(protocol.CodeOutOfRange,
				fmt.Sprintf("offset %d is outside the partition, which has offsets %d to %d", value, p.Low, end))
		}
		return topic.Offset(value), nil
	}
	return 0, request.Invalid("unknown start kind %d", start)
}
