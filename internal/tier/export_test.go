package tier

import (
	"context"
	"math/rand/v2"

	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Shrink lowers the size of data objects and pages.
func (w *Writer) Shrink(objectBytes, pageEntries int) {
	w.objectBytes, w.pageEntries = objectBytes, pageEntries
}

// Generate is Append for the lists of n full data objects, which do not exist.
func (w *Writer) Generate(ctx context.Context, p *state.Partition, n int) (*state.TierChange, error) {
	c := ChangeOf(p)
	return c, w.putHead(ctx, c, func(o *object) (head []entry) {
		const records = objectBytes / 100
		for i := range topic.Offset(n) {
			part := state.TierPart{Pos: objectBytes, Size: 1 << 17,
				TierObject: state.TierObject{Cluster: o.name.Cluster, At: 1 << 40, Random: rand.Uint64()}}
			head = o.fold(append(head, entry{level: levelTable, base: i * records, next: (i + 1) * records,
				bytes: objectBytes, lastMs: w.NowMs, maxMs: w.NowMs, part: part}), pageEntries)
		}
		return head
	})
}

// Block returns the block that has an offset.
func (s *Store) Block(ctx context.Context, p *state.Partition, at topic.Offset) ([]byte, error) {
	found, err := s.findOffset(ctx, p, headOf(p), levelBlock, at)
	if err != nil {
		return nil, err
	}
	return s.part(ctx, p.ID, &p.Tier.Key, found[0].part)
}

// FindTime returns an offset in the first block with an append time of timeMs or later.
func (s *Store) FindTime(ctx context.Context, p *state.Partition, timeMs int64) (topic.Offset, error) {
	return s.findBlock(ctx, p, p.Low, func(e *entry) bool { return e.lastMs >= timeMs })
}

// RecodeList decodes a list and encodes it again.
func RecodeList(b []byte) ([]byte, error) {
	own := state.TierObject{Cluster: "own", At: 1, Random: 2}
	list, err := parseList(b, own)
	return appendList(nil, 1, own, list), err
}

// SomeList returns an encoded list.
func SomeList() []byte {
	return appendList(nil, 1, state.TierObject{}, []entry{{next: 5, bytes: 300, lastMs: 1 << 40},
		{level: levelFormer, base: 5, next: 1 << 40, part: state.TierPart{TierObject: state.TierObject{Cluster: "c"}}}})
}
