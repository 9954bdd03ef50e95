package tier

import (
	"context"

	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Stream passes the verified blocks of a partition's tier to visit, in order, from the block that has the offset from.
// The partition must have a tier. A block consists of stored batches, and is valid only during the call. Offsets that
// were given up come as batches without records. An error is a *Damage, or comes from the bucket or from visit.
func (s *Store) Stream(ctx context.Context, p *topicstate.Partition, from topic.Offset,
	visit func([]byte) error) error {
	idx := s.index(p)

	for link, err := range idx.objects(ctx, from, everyLink) {
		if err != nil {
			return err
		}

		blocks, err := idx.blocks(ctx, link, from)
		for err == nil && len(blocks) > 0 {
			blocks, err = s.streamBlocks(ctx, p, blocks, visit)
		}
		if err != nil {
			return err
		}
	}

	return nil
}

// streamBlocks downloads adjacent blocks, and returns those that are left. A slow visit can make the download break
// off, so that is an error only if no block has arrived.
func (s *Store) streamBlocks(ctx context.Context, p *topicstate.Partition, blocks []entry,
	visit func([]byte) error) (left []entry, _ error) {
	left = blocks

	for block, err := range s.contents(ctx, p, blocks) {
		if err != nil && len(left) == len(blocks) {
			return nil, asDamage(p, &left[0], err)
		} else if err != nil {
			break
		}

		if err := visit(block); err != nil {
			return nil, err
		}
		left = left[1:]
	}

	return left, nil
}
