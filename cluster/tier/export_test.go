package tier

import (
	"context"

	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Shrink lowers the size of objects.
func (w *Writer) Shrink(objectBytes int) { w.objectBytes = objectBytes }

// Block returns the block that has an offset.
func (s *Store) Block(ctx context.Context, p *topicstate.Partition, at topic.Offset) ([]byte, error) {
	object, err := s.index(p).objectAt(ctx, at)
	if err != nil {
		return nil, err
	}

	blocks, err := s.index(p).blocks(ctx, object, at)
	if err != nil {
		return nil, err
	}

	return s.part(ctx, p.ID, &p.Tier.Key, blocks[0].part)
}

// FindTime returns an offset in the first block with an append time of timeMs or later.
func (s *Store) FindTime(ctx context.Context, p *topicstate.Partition, timeMs int64) (topic.Offset, error) {
	return s.findBlock(ctx, p, p.Low, func(e *entry) bool { return e.lastMs >= timeMs })
}

// RecodeTable decodes a table and encodes it again.
func RecodeTable(b []byte) ([]byte, error) {
	t, err := parseTable(b, tierstate.TierObject{Cluster: "own"})
	return t.encode(1), err
}

// SomeTable returns an encoded table.
func SomeTable() []byte {
	link := tierstate.TierLink{Next: 5, Table: tierstate.ObjectRange{TierObject: tierstate.TierObject{Cluster: "c"}}}
	t := table{links: []tierstate.TierLink{link, link},
		blocks: []entry{{base: 5, next: 1 << 40, bytes: 300, lastMs: 1 << 40}}}

	return t.encode(1)
}
