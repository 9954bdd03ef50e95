package session

import (
	"context"
	"fmt"
	"iter"
	"sync"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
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
		if err == nil {
			err = topic.CheckDepth(text)
		}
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
	caller *Caller
	start  protocol.StartKind
	value  int64
	found  sync.Map // maps each searched topic.PartitionID to its startFound
}

type startFound struct {
	at  topic.Offset
	err error
}

// Starts prepares the start offsets of a request. For a start by time, it searches all tiered partitions in parallel
// now, so that the request does not wait for the bucket once for each partition.
func (c *Caller) Starts(start protocol.StartKind, value int64, partitions iter.Seq[topic.PartitionID]) *Starts {
	if start == protocol.StartAgo {
		start = protocol.StartTime
		value = c.Node.Replica.LogTimeMs() - min(max(value, 0), 1<<50) // The bounds prevent an overflow.
	}

	s := &Starts{caller: c, start: start, value: value}
	view := c.Node.Replica.View()
	if start != protocol.StartTime || view.Tiering().ID == "" {
		return s
	}

	ctx, cancel := c.BucketContext()
	defer cancel()

	var searching Searches
	for id := range partitions {
		if p, _ := view.Partition(id); p.Tier != nil {
			searching.Go(func() { _, _ = s.search(ctx, id) }) // The result is kept for Of.
		}
	}

	searching.Wait()
	return s
}

// search returns the offset of the start time in a partition, and caches the result.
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
	p, _ := s.caller.Node.Replica.View().Partition(id)
	if p.Tier == nil || s.value > p.Tier.LastMs {
		memory := s.caller.ReadReservation(0)
		if !memory.Acquire(s.caller.ctx) {
			return 0, apierror.ErrShutdown
		}
		defer memory.Release()
	}

	return s.caller.Node.Store.OffsetAt(ctx, string(s.caller.Peer.Principal), id, s.value)
}

// Of returns the start offset in a partition.
func (s *Starts) Of(p topicstate.Partition) (topic.Offset, *apierror.Error) {
	n := s.caller.Node
	id := p.ID
	start := s.start
	value := s.value
	end := n.Store.NextOffset(id)

	switch start {
	case protocol.StartLatest:
		// Start before any open transaction, so that its records are delivered if it commits.
		return n.StableEnd(id), nil
	case protocol.StartEarliest:
		return p.Low, nil
	case protocol.StartTail:
		if value < 0 {
			return 0, apierror.Invalid("cannot start at the last %d records; the number must be positive", value)
		}
		return max(p.Low, n.StableEnd(id)-topic.Offset(value)), nil
	case protocol.StartTime:
		at, err := s.search(s.caller.ctx, id)
		if err != nil {
			return 0, n.ReadError(id, p.Low, err)
		}
		return max(p.Low, at), nil
	case protocol.StartOffset:
		// An offset below p.Low is accepted. A subscription reports the deleted records as a gap.
		if at := topic.Offset(value); at < 0 || at > end {
			return 0, apierror.New(protocol.CodeOutOfRange,
				fmt.Sprintf("offset %d is outside the partition, which has offsets %d to %d", value, p.Low, end))
		}
		return topic.Offset(value), nil
	}

	return 0, apierror.Invalid("unknown start kind %d", start)
}
