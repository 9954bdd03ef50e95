package recovery

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"iter"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/snapshot"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// tierTableBytes is the memory for cached tables of the tier.
const tierTableBytes = 8 << 20

// topicReader is one call of TopicSource.Read. It gets stored batches from the tier, the segments and the log, which
// may overlap. It makes sure that no offset is missing, and passes each one on once.
type topicReader struct {
	ctx    context.Context
	source *TopicSource
	spool  *spool
	visit  func(partition uint32, b *batch.Batch) error

	partitions map[topic.PartitionID]*partitionReader

	stored, kept batch.Batch // reused for parsing
	buf          []byte
}

// partitionReader is the progress of a topicReader in one partition.
type partitionReader struct {
	*topicstate.Partition
	at      topic.Offset // the first offset that the remover has not got yet
	remover *batch.Remover
	skipped error // why a segment that may have that offset could not be opened
}

func newTopicReader(ctx context.Context, source *TopicSource, spool *spool, from []topic.Offset,
	visit func(uint32, *batch.Batch) error) *topicReader {
	r := &topicReader{ctx: ctx, source: source, spool: spool, visit: visit,
		partitions: map[topic.PartitionID]*partitionReader{}}
	compressor := new(batch.Compressor)

	for i := range source.Partitions {
		p := &source.Partitions[i]
		at := p.Low
		if i < len(from) {
			at = max(at, from[i])
		}

		remover := &batch.Remover{From: at, NextRemoved: source.merges.removedFrom(p.ID),
			ExpiredMs: source.merges.erasedMs, Compressor: compressor}
		r.partitions[p.ID] = &partitionReader{Partition: p, at: at, remover: remover}
	}

	return r
}

// run reads all records, oldest first.
func (r *topicReader) run() error {
	view := r.source.View
	store := tier.NewStore(r.source.bucket, func() *state.View { return view }, tierTableBytes)

	for _, id := range r.source.Topic.Partitions {
		p := r.partitions[id]
		if p.at >= p.Local() {
			continue
		}

		if err := store.Stream(r.ctx, p.Partition, p.at, r.add); err != nil {
			return fmt.Errorf("topic %s, partition %d: %w", p.Topic, p.Index, err)
		}
	}

	if r.behind(view) == nil {
		return nil
	}
	if err := r.source.readLocal(r.ctx, r); err != nil {
		return err
	}

	if p := r.behind(view); p != nil {
		return r.missing(p)
	}
	return nil
}

// behind returns a partition that was not read up to its end in a state, or nil.
func (r *topicReader) behind(view *state.View) *partitionReader {
	for _, id := range r.source.Topic.Partitions {
		if r.wants(id, view.NextOffset(id)) {
			return r.partitions[id]
		}
	}
	return nil
}

// wants reports whether a partition belongs to the topic, and has unread offsets below end.
func (r *topicReader) wants(id topic.PartitionID, end topic.Offset) bool {
	p := r.partitions[id]
	return p != nil && p.at < end
}

// missing returns the error for a partition whose next offset was not found.
func (r *topicReader) missing(p *partitionReader) error {
	cause := cmp.Or(p.skipped, storage.ErrCorrupt)
	return fmt.Errorf("topic %s, partition %d: offset %d cannot be read: %w", p.Topic, p.Index, p.at, cause)
}

// addSegment reads a segment object, unless its description shows that it has no wanted records. The description is not
// verified then, but a false one can only lead to missing offsets. For the same reason, a damaged description is an
// error only if offsets turn out to be missing.
func (r *topicReader) addSegment(chunks iter.Seq2[snapshot.Chunk, error]) error {
	wanted := false

	for chunk, err := range chunks {
		if err == nil {
			var has bool
			has, err = r.hold(chunk)
			wanted = wanted || has
		}

		if !wanted && IsDamage(err) {
			for _, p := range r.partitions {
				p.skipped = cmp.Or(p.skipped, err)
			}
			return nil
		}
		if !wanted || err != nil {
			return err
		}
	}

	return r.spool.drain(r.add)
}

// addSnapshot reads a snapshot, which must have the digest that it had when it was verified.
func (r *topicReader) addSnapshot(in io.Reader, digest string) error {
	chunks, err := snapshot.NewReader(in)
	if err != nil {
		return err
	}

	for {
		chunk, err := chunks.Next()
		if err == io.EOF {
			break
		} else if err != nil {
			return err
		}

		if _, err := r.hold(chunk); err != nil {
			return err
		}
	}

	if chunks.Digest() != digest {
		return fmt.Errorf("%w: the file changed while it was read; run the command again when nothing writes to it",
			snapshot.ErrCorrupt)
	}
	return r.spool.drain(r.add)
}

// hold keeps the topic's batches in a chunk until the chunk is verified. It reports whether the chunk has such batches,
// or describes a segment with unread ones.
func (r *topicReader) hold(chunk snapshot.Chunk) (wanted bool, _ error) {
	if r.ctx.Err() != nil {
		return false, context.Cause(r.ctx)
	}

	switch chunk.Kind {
	case snapshot.KindSegment:
		return r.wantsSegment(chunk.Payload)
	case snapshot.KindValue:
		id, _, batches, err := chunk.Value()
		if err != nil || r.partitions[id] == nil {
			return false, err
		}
		return true, r.spool.write(batches)
	}

	return false, nil
}

// wantsSegment reports whether a segment has unread records. It fails if these may include aborted records that neither
// the state nor the known merges identify.
func (r *topicReader) wantsSegment(description []byte) (wanted bool, _ error) {
	segment, err := storage.ParseDescription(description)
	if err != nil {
		return false, err
	}

	known := r.source.merges.knowsAllOf(segment.ID)
	for extent := range segment.Extents.All() {
		if !r.wants(extent.Partition, extent.Next) {
			continue
		}

		wanted = true
		p := r.partitions[extent.Partition]
		mayHaveAborted := p.ForgottenMerges == topicstate.MergesUndone || !known && p.ForgottenMerges > segment.Generation
		if mayHaveAborted && max(p.at, extent.Base) < p.ForgottenBelow {
			return true, fmt.Errorf("topic %s, partition %d: %w: segment %s may have aborted records that cannot be told "+
				"from committed ones; restore from another time, or from another snapshot",
				p.Topic, p.Index, storage.ErrCorrupt, segment.ID)
		}
	}

	return wanted, nil
}

// add takes verified batches, and skips those that were read already.
func (r *topicReader) add(batches []byte) (err error) {
	for len(batches) > 0 {
		batches, err = batch.Parse(batches, &r.stored)
		if err != nil {
			return err
		}
		if !r.wants(r.stored.Partition, r.stored.End()) {
			continue
		}

		if err := r.addBatch(&r.stored); err != nil {
			return err
		}
	}

	return context.Cause(r.ctx)
}

// addBatch passes on the next batch of a partition, without the records that must not return.
func (r *topicReader) addBatch(b *batch.Batch) (err error) {
	p := r.partitions[b.Partition]
	if b.BaseOffset > p.at || b.End() > p.Next {
		return r.missing(p)
	}

	p.at = b.End()
	p.skipped = nil

	raw := b.Raw
	if !r.source.isCommitted(&b.Meta) {
		raw = b.AppendVoid(nil)
	}

	r.buf, err = p.remover.Append(r.buf[:0], raw)
	if err != nil {
		return err
	}
	if p.at == p.Next {
		r.buf = p.remover.Flush(r.buf)
	}

	for rest := r.buf; len(rest) > 0; {
		rest, err = batch.Parse(rest, &r.kept)
		if err != nil {
			return err
		}

		if err := r.visit(p.Index, &r.kept); err != nil {
			return err
		}
	}

	return nil
}
