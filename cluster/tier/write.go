package tier

import (
	"cmp"
	"context"
	"crypto/cipher"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"iter"
	"math"
	mathrand "math/rand/v2"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/bucket"
)

const (
	// blockBytes is the target size of a block, and so the least that a reader downloads. A single batch may be larger,
	// and readers accept blocks of any size. Smaller blocks would make the table the larger download.
	blockBytes = 64 << 10

	objectBytes = 256 << 20
)

// Writer uploads objects, and returns the changes that add them to the state in View. It never deletes an object, not
// even after an error, because a change whose outcome is unknown may be committed. Many goroutines may use it.
type Writer struct {
	Store *Store
	View  *state.View
	NowMs int64 // log time

	objectBytes int // overrides the constant objectBytes in tests
}

// Append uploads the records of a partition from its first local one to end-1, and returns the change that adds them to
// its tier. end must be the end of a batch. If only the first records can be read or stored, Append returns a change
// with these and no error, so that the next attempt does not upload them again.
func (w *Writer) Append(ctx context.Context, p *topicstate.Partition, end topic.Offset,
	src Source) (*tierstate.TierChange,
	error) {
	var links []tierstate.TierLink
	if p.Tier != nil {
		links = slices.Clip(p.Tier.Links) // so that append does not write into the state's array
	}

	change := ChangeOf(p)
	buffered := &bufferedSource{src: src}
	blocks := &blockBuilder{src: buffered.read, from: p.Local(), end: end, expiredMs: w.expiryOf(p.ID)}
	for blocks.from < end && blocks.err == nil && len(change.Objects) < tierstate.TierObjectsMax {
		link, err := w.putRecords(ctx, change, links, blocks, int64(cmp.Or(w.objectBytes, objectBytes)))
		if err != nil && len(change.Objects) == 0 {
			return nil, err
		} else if err != nil {
			break
		}

		links = append(links, link)
		change.Objects = append(change.Objects, link)
		change.Bytes += link.Bytes
	}

	change.FirstMs = cmp.Or(change.FirstMs, blocks.firstMs)
	return change, nil
}

// ChangeOf returns a change that leaves the tier of a partition as it is. If the partition has no tier yet, the change
// has a new random key.
func ChangeOf(p *topicstate.Partition) *tierstate.TierChange {
	if t := p.Tier; t != nil {
		return &tierstate.TierChange{Partition: p.ID, Key: t.Key, Before: t.End, Low: p.Low, Bytes: t.Bytes,
			Counted: t.Counted, FirstMs: t.FirstMs}
	}

	c := &tierstate.TierChange{Partition: p.ID, Low: p.Low, Counted: p.Low}
	rand.Read(c.Key[:])
	return c
}

// Erase uploads a copy of the first object of a partition's tier without its deleted records, and returns the change
// that replaces the original. It returns nil if that object has no deleted records. It calls yield before each block.
func (w *Writer) Erase(ctx context.Context, p *topicstate.Partition, yield func()) (*tierstate.TierChange, error) {
	idx := w.Store.uncachedIndex(p)
	first, err := idx.objectAt(ctx, p.Low)
	if err != nil || first.Base >= p.Low {
		return nil, err
	}

	old, err := idx.blocks(ctx, first, p.Low)
	if err != nil {
		return nil, err
	}

	// The blocks are needed in order, so the source ignores its offset, and streams them from one download. Each
	// new block takes at least one old one, so the copy stays within blocksMax.
	next, stop := iter.Pull2(w.Store.contents(ctx, p, old))
	defer stop()
	source := func(_ topic.Offset, _ int, dst []byte) ([]byte, error) {
		yield()
		block, err, _ := next()
		return append(dst, block...), err
	}

	// Nothing comes before the first object, so it needs no links. Unlike in Append, a partial copy is of no use: it has
	// no size limit, and any error fails it.
	change := ChangeOf(p)
	blocks := &blockBuilder{src: source, from: p.Low, end: first.Next, expiredMs: w.expiryOf(p.ID)}
	copied, err := w.putRecords(ctx, change, nil, blocks, math.MaxInt64)
	if err := cmp.Or(err, blocks.err); err != nil {
		return nil, err
	}

	// The copy takes the original's place in the numbering and the running total, which the later objects continue.
	copied.Number = first.Number
	copied.TotalBytes = first.TotalBytes
	copied.LastMs = first.LastMs

	change.Objects = []tierstate.TierLink{copied}
	change.Replaced = []tierstate.TierLink{*first}
	change.Bytes = copied.Bytes + p.Tier.BytesAfter(first)
	change.Counted = p.Low
	change.FirstMs = blocks.firstMs
	return change, nil
}

// contents yields the batches of adjacent blocks. A block that was given up is not read, and has no records.
func (s *Store) contents(ctx context.Context, p *topicstate.Partition, blocks []entry) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		for len(blocks) > 0 {
			n := countWanted(p, blocks)
			if n == 0 {
				if !yield(appendLost(nil, p, blocks[0].offsets()), nil) {
					return
				}
				blocks = blocks[1:]
				continue
			}

			for batches, err := range s.parts(ctx, p.ID, &p.Tier.Key, blocks[:n], nil) {
				if !yield(batches, err) || err != nil {
					return
				}
			}
			blocks = blocks[n:]
		}
	}
}

// putRecords uploads one object with the next blocks, and returns the link to it. links lead to the earlier objects,
// and are stored in its table. The object ends after about bytesMax or blocksMax blocks, or before a block that cannot
// be read.
func (w *Writer) putRecords(ctx context.Context, change *tierstate.TierChange, links []tierstate.TierLink,
	blocks *blockBuilder,
	bytesMax int64) (tierstate.TierLink, error) {
	link := tierstate.TierLink{Base: blocks.from}
	if len(links) > 0 {
		link.Number = links[len(links)-1].Number + 1
		link.TotalBytes = links[len(links)-1].TotalBytes
	}

	t := table{links: links}
	err := w.put(ctx, "tier.data", change.Partition, &change.Key, func(o *object) error {
		for blocks.from < blocks.end && o.size < bytesMax && len(t.blocks) < blocksMax && o.err == nil {
			e, block, err := blocks.next()
			if err != nil {
				// The blocks so far still make a valid object. The caller finds the error in blocks.err.
				blocks.err = err
				break
			}

			e.part = o.add(block)
			t.blocks = append(t.blocks, e)
		}

		if len(t.blocks) == 0 {
			return blocks.err
		}

		link.Table = o.add(t.encode(o.version))
		return nil
	})

	for _, e := range t.blocks {
		link.Next = e.next
		link.Bytes += e.bytes
		link.TotalBytes += e.bytes
		link.LastMs = max(link.LastMs, e.lastMs)
		link.MaxMs = max(link.MaxMs, e.maxMs)
	}

	return link, err
}

// blockBuilder groups the batches of a source into blocks.
type blockBuilder struct {
	src       Source
	from, end topic.Offset             // the offsets that are not in a block yet
	expiredMs func(*batch.Batch) int64 // see Writer.expiryOf
	firstMs   int64                    // the append time of the first batch
	err       error                    // why the next block cannot be read

	read, block []byte
	compressor  batch.Compressor
}

// next returns the next block, which is valid until the next call. It checks that no offset is missing.
func (bb *blockBuilder) next() (e entry, block []byte, err error) {
	e = entry{base: bb.from, next: bb.from}
	block = bb.block[:0]
	var b batch.Batch

	// One read may not fill a block: it stops at the end of a segment, and expired records are dropped. Batches are never
	// split, so a block counts as full at three quarters.
	for e.next < bb.end && len(block) < blockBytes*3/4 {
		bb.read, err = bb.src(e.next, blockBytes-len(block), bb.read[:0])
		if err != nil {
			return e, nil, err
		}

		start, before := len(block), e.next
		block, err = bb.appendRead(block, e.next)
		if err != nil {
			return e, nil, fmt.Errorf("%w: %w", storage.ErrCorrupt, err)
		}

		// The object becomes the only copy, so verify each batch as it will be stored.
		rest := block[start:]
		for len(rest) > 0 && e.next < bb.end {
			rest, err = batch.Parse(rest, &b)
			if err != nil || b.BaseOffset != e.next {
				return e, nil, fmt.Errorf("%w: no intact batch begins at offset %d", storage.ErrCorrupt, e.next)
			}
			e.next = b.End()
			e.lastMs = max(e.lastMs, b.TimeMs)
			e.maxMs = max(e.maxMs, b.MaxTimestamp())
			bb.firstMs = cmp.Or(bb.firstMs, b.TimeMs)
		}

		// Drop the batches that the source has returned beyond the end.
		block = block[:len(block)-len(rest)]
		if e.next == before {
			return e, nil, fmt.Errorf("record %d is not readable yet", e.next)
		}
	}

	e.bytes = uint64(len(block))
	bb.from = e.next
	bb.block = block
	return e, block, nil
}

// appendRead appends the batches of the last read from an offset on, without the expired records that nobody needs.
func (bb *blockBuilder) appendRead(block []byte, from topic.Offset) (_ []byte, err error) {
	remover := batch.Remover{From: from, Compressor: &bb.compressor,
		NextRemoved: func(topic.Offset) topic.Offset { return math.MaxInt64 }}

	var b batch.Batch
	for rest := bb.read; len(rest) > 0; {
		rest, err = batch.Parse(rest, &b)
		if err != nil {
			return nil, err
		}

		remover.ExpiredMs = bb.expiredMs(&b)
		block, err = remover.Append(block, b.Raw)
		if err != nil {
			return nil, err
		}
	}

	return remover.Flush(block), nil
}

// object is an object that is being uploaded. After an error it writes nothing more.
type object struct {
	name    tierstate.TierObject
	version uint8
	aead    cipher.AEAD
	out     io.Writer

	size int64
	buf  []byte
	err  error
}

// add encrypts and writes one part, and returns its location.
func (o *object) add(content []byte) tierstate.ObjectRange {
	o.buf = o.aead.Seal(o.buf[:0], nil, content, nil)
	part := tierstate.ObjectRange{TierObject: o.name, Pos: o.size, Size: int64(len(o.buf)), Sum: sha256.Sum256(o.buf)}
	o.size += part.Size
	if o.err == nil {
		_, o.err = o.out.Write(o.buf)
	}
	return part
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// put uploads an object while fill writes its parts. It then reads the object back, because it may become the only copy
// of its records. point names the failpoint.
func (w *Writer) put(ctx context.Context, point string, id topic.PartitionID, key *tierstate.TierKey,
	fill func(*object) error) (err error) {
	in, out := io.Pipe()
	sent := crc32.New(castagnoli)
	back := crc32.New(castagnoli)
	o := &object{version: format.Tier.At(w.View.ClusterVersion()), out: io.MultiWriter(out, sent)}
	o.name = tierstate.TierObject{Cluster: w.View.ClusterID(), At: w.View.Applied(), Writer: w.View.Writers().Current(),
		Random: mathrand.Uint32()}
	name := Name(id, o.name)
	if o.aead, err = cipherFor(key, name); err != nil {
		return err
	}

	// The object is streamed through a pipe, so it is never in memory as a whole. Closing the pipe below ends fill if the
	// upload has stopped reading.
	filled := make(chan error, 1)
	go func() {
		err := cmp.Or(fill(o), o.err)
		out.CloseWithError(err)
		filled <- err
	}()

	err = failpoint.Step(point, func() error { return w.Store.Bucket.Put(ctx, name, in) })
	_ = in.Close() // a pipe returns no error

	// The name is random. So if the object exists, it is from a retry whose first answer was lost.
	if errors.Is(err, bucket.ErrExists) {
		err = nil
	}
	if err := cmp.Or(err, <-filled); err != nil {
		return err
	}

	w.Store.uploaded.Add(uint64(o.size))

	// Ask for one more byte, to notice an object that is too long.
	body, err := w.Store.Bucket.Get(ctx, name, 0, o.size+1)
	if err != nil {
		return err
	}
	defer body.Close()

	size, err := io.CopyBuffer(back, body, slices.Grow(o.buf[:0], blockBytes)[:blockBytes])
	w.Store.downloaded.Add(uint64(size))
	if err == nil && (size != o.size || back.Sum32() != sent.Sum32()) {
		err = fmt.Errorf("the bucket returns other bytes for %s than were uploaded", name)
	}
	return err
}

// Probe uploads a small object, with which the nodes can test that they share a bucket, and returns its name. A sweep
// deletes it later.
func (w *Writer) Probe(ctx context.Context) (name string, _ error) {
	err := w.put(ctx, "tier.probe", 0, new(tierstate.TierKey), func(o *object) error {
		name = Name(0, o.add(nil).TierObject)
		return nil
	})

	return name, err
}

// partitionFields visits the fields that a GC snapshot stores for a partition.
func partitionFields(p *topicstate.Partition, f *codec.Fields) {
	if f.Reading() {
		p.Tier = new(tierstate.Tier)
	}
	codec.Uint(f, &p.ID)
	codec.UintMax(f, &p.Low, math.MaxInt64)
	p.Tier.Fields(f)
}

// WriteGCSnapshot uploads a copy of the tierstate.Tier of all partitions.
func (w *Writer) WriteGCSnapshot(ctx context.Context) (tierstate.GCSnapshot, error) {
	var all []topicstate.Partition
	for p := range w.View.Partitions() {
		if p.Tier != nil {
			all = append(all, *p)
		}
	}

	snapshot := tierstate.GCSnapshot{Index: w.View.Applied(), TimeMs: w.NowMs}
	rand.Read(snapshot.Key[:])
	err := w.put(ctx, "tier.mark", 0, &snapshot.Key, func(o *object) error {
		snapshot.Location = o.add(codec.AppendFields(format.Tier.AppendHeader(nil, o.version), func(f *codec.Fields) {
			codec.Packed(f, &all, math.MaxInt32, partitionFields)
		}))
		return nil
	})
	return snapshot, err
}

// ReadGCSnapshot returns the partitions in a GC snapshot, ordered by ID. Only their fields ID, Low and Tier are set.
func (s *Store) ReadGCSnapshot(ctx context.Context, snapshot *tierstate.GCSnapshot) (all []topicstate.Partition,
	_ error) {
	content, err := s.part(ctx, 0, &snapshot.Key, snapshot.Location)
	if err != nil {
		return nil, err
	}
	err = parse(content, func(f *codec.Fields) { codec.Packed(f, &all, math.MaxInt32, partitionFields) })
	return all, err
}
