package session

import (
	"context"
	"fmt"
	"iter"
	"sync"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// patternsMax is how many patterns one subscription may have.
const patternsMax = 64

// Subscribe opens a subscription. SUBSCRIBED is queued before the first DELIVER.
func (c *Caller) Subscribe(id uint64, m *protocol.Subscribe) (protocol.Message, *apierror.Error) {
	patterns, fail := c.patternsOf(m)
	if fail != nil {
		return nil, fail
	}

	s := newSubscription(c, m, patterns)
	if fail := s.begin(m); fail != nil {
		return nil, fail
	}
	if fail := c.ReservePositions(len(s.cursors)); fail != nil {
		return nil, fail
	}
	if fail := s.open(c, m.Sub, s); fail != nil {
		c.Account.ReleasePositions(len(s.cursors))
		return nil, fail
	}

	c.Node.Metrics.Subscriptions.Inc()
	s.answer(id)
	s.start(s.loop)
	return nil, nil
}

// patternsOf parses the patterns.
func (c *Caller) patternsOf(m *protocol.Subscribe) ([]topic.Pattern, *apierror.Error) {
	if len(m.Patterns) == 0 || len(m.Patterns) > patternsMax {
		return nil, apierror.Invalid("a subscription must have 1 to %d patterns, not %d", patternsMax, len(m.Patterns))
	}

	var patterns []topic.Pattern
	for _, text := range m.Patterns {
		p, err := topic.ParsePattern(text)
		if err != nil {
			return nil, apierror.From(c.Node.Logger, err)
		}
		patterns = append(patterns, p)
	}

	if m.Start > protocol.StartAgo {
		return nil, apierror.Invalid("unknown start kind %d", m.Start)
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

// Starts knows where a new subscription, or a new group, begins in each partition.
type Starts struct {
	c     *Caller
	start protocol.StartKind
	value int64
	found sync.Map // of startFound, by partition
}

type startFound struct {
	at  topic.Offset
	err error
}

// Starts returns the starts of a request. If that names a time, it searches those of the partitions that have records
// in the bucket side by side.
func (c *Caller) Starts(start protocol.StartKind, value int64, partitions iter.Seq[topic.PartitionID]) *Starts {
	if start == protocol.StartAgo {
		start, value = protocol.StartTime, c.Node.Replica.LogTimeMs()-min(max(value, 0), 1<<50)
	}

	s, view := &Starts{c: c, start: start, value: value}, c.Node.Replica.View()
	if start != protocol.StartTime || view.Tiering().ID == "" {
		return s
	}

	ctx, cancel := c.Patience()
	defer cancel()

	var searching Searches
	for id := range partitions {
		if p, _ := view.Partition(id); p.Tier != nil {
			searching.Go(func() { _, _ = s.search(ctx, id) }) // Of gets the result
		}
	}

	searching.Wait()
	return s
}

func (s *Starts) search(ctx context.Context, id topic.PartitionID) (topic.Offset, error) {
	found, ok := s.found.Load(id)
	if !ok {
		at, err := s.offsetAt(ctx, id)
		found, _ = s.found.LoadOrStore(id, startFound{at, err})
	}
	return found.(startFound).at, found.(startFound).err
}

// offsetAt searches a partition for the start time. A search on disk reads whole batches, so it reserves memory. One in
// the bucket waits for room in the cache of the tier instead.
func (s *Starts) offsetAt(ctx context.Context, id topic.PartitionID) (topic.Offset, error) {
	p, _ := s.c.Node.Replica.View().Partition(id)
	if p.Tier == nil || s.value > p.Tier.LastMs {
		memory := s.c.ReadReservation(0)
		if !memory.Acquire(s.c.ctx) {
			return 0, apierror.ErrShutdown
		}
		defer memory.Release()
	}

	return s.c.Node.Store.OffsetAt(ctx, string(s.c.Peer.Principal), id, s.value)
}

// Of returns the start in a partition.
func (s *Starts) Of(p state.Partition) (topic.Offset, *apierror.Error) {
	n := s.c.Node
	id := p.ID
	start := s.start
	value := s.value
	end := n.Store.NextOffset(id)

	switch start {
	case protocol.StartLatest:
		return n.StableEnd(id), nil
	case protocol.StartEarliest:
		return p.Low, nil
	case protocol.StartTail:
		if value < 0 {
			return 0, apierror.Invalid("cannot start at the last %d records; the number must be positive", value)
		}
		return max(p.Low, n.StableEnd(id)-topic.Offset(value)), nil
	case protocol.StartTime:
		at, err := s.search(s.c.ctx, id)
		if err != nil {
			return 0, n.ReadError(id, p.Low, err)
		}
		return max(p.Low, at), nil
	case protocol.StartOffset:
		if at := topic.Offset(value); at < 0 || at > end {
			return 0, apierror.New(protocol.CodeOutOfRange,
				fmt.Sprintf("offset %d is outside the partition, which has offsets %d to %d", value, p.Low, end))
		}
		return topic.Offset(value), nil
	}

	return 0, apierror.Invalid("unknown start kind %d", start)
}
