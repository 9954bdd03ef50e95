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

	"github.com/waxwing-mq/waxwing/internal/bucket"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

const (
	blockBytes  = 256 << 10 // or one larger batch
	objectBytes = 256 << 20
)

// Source appends stored batches from the one that has an offset on: about most bytes, and at least one batch.
type Source func(from topic.Offset, most int, dst []byte) ([]byte, error)

// Writer writes objects for changes of one state. It deletes nothing, also after an error, because a change whose
// outcome is unknown may be committed. Many goroutines may use it.
type Writer struct {
	Store *Store
	View  *state.View
	NowMs int64 // log time

	objectBytes int // tests lower it; 0 = the constant
}

// Append uploads the records of a partition from its first local one to end-1, and returns the change that makes them
// a part of its tier. A batch ends at end. If only some of the records can be read or stored, the change has those, so
// that no attempt uploads them again.
func (w *Writer) Append(ctx context.Context, p *state.Partition, end topic.Offset, src Source) (*state.TierChange,
	error) {
	var links []state.TierLink
	if p.Tier != nil {
		links = slices.Clip(p.Tier.Links)
	}

	c := ChangeOf(p)
	blocks := &blocker{src: src, from: p.Local(), end: end, expiredMs: w.expiryOf(p.ID)}
	for blocks.from < end && blocks.err == nil && len(c.Objects) < state.TierObjectsMax {
		link, err := w.putRecords(ctx, c, links, blocks, int64(cmp.Or(w.objectBytes, objectBytes)))
		if err != nil && len(c.Objects) == 0 {
			return nil, err
		} else if err != nil {
			break
		}

		links = append(links, link)
		c.Objects = append(c.Objects, link)
		c.Bytes += link.Bytes
	}

	c.FirstMs = cmp.Or(c.FirstMs, blocks.firstMs)
	return c, nil
}

// ChangeOf returns the change that leaves the tier of a partition as it is. Without one, it has only a new key.
func ChangeOf(p *state.Partition) *state.TierChange {
	if t := p.Tier; t != nil {
		return &state.TierChange{Partition: p.ID, Key: t.Key, Before: t.End, Low: p.Low, Bytes: t.Bytes,
			Counted: t.Counted, FirstMs: t.FirstMs}
	}

	c := &state.TierChange{Partition: p.ID, Low: p.Low, Counted: p.Low}
	rand.Read(c.Key[:])
	return c
}

// Erase replaces the first object of a partition that has a tier, if that has deleted records. Otherwise it returns
// nil. It calls yield often.
func (w *Writer) Erase(ctx context.Context, p *state.Partition, yield func()) (*state.TierChange, error) {
	x := w.Store.uncachedIndex(p)
	first, err := x.objectAt(ctx, p.Low)
	if err != nil || first.Base >= p.Low {
		return nil, err
	}

	old, err := x.blocks(ctx, first, p.Low)
	if err != nil {
		return nil, err
	}

	next, stop := iter.Pull2(w.Store.contents(ctx, p, old))
	defer stop()
	source := func(_ topic.Offset, _ int, dst []byte) ([]byte, error) {
		yield()
		block, err, _ := next()
		return append(dst, block...), err
	}

	// Nothing comes before the first object, so it needs no links.
	c := ChangeOf(p)
	blocks := &blocker{src: source, from: p.Low, end: first.Next, expiredMs: w.expiryOf(p.ID)}
	fresh, err := w.putRecords(ctx, c, nil, blocks, math.MaxInt64)
	if err := cmp.Or(err, blocks.err); err != nil {
		return nil, err
	}

	fresh.Number = first.Number
	fresh.TotalBytes = first.TotalBytes
	fresh.LastMs = first.LastMs
	c.Objects = []state.TierLink{fresh}
	c.Replaced = []state.TierLink{*first}
	c.Bytes = fresh.Bytes + p.Tier.BytesAfter(first)
	c.Counted = p.Low
	c.FirstMs = blocks.firstMs
	return c, nil
}

// contents yields the batches of adjacent blocks. A block that was given up is not read, and has no records.
func (s *Store) contents(ctx context.Context, p *state.Partition, blocks []entry) iter.Seq2[[]byte, error] {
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

// putRecords uploads an object with the next blocks, which follows those of some links. The object ends after about
// bytesMax, or before a block that cannot be read.
func (w *Writer) putRecords(ctx context.Context, c *state.TierChange, links []state.TierLink, blocks *blocker,
	bytesMax int64) (state.TierLink, error) {
	link := state.TierLink{Base: blocks.from}
	if len(links) > 0 {
		link.Number = links[len(links)-1].Number + 1
		link.TotalBytes = links[len(links)-1].TotalBytes
	}

	t := table{links: links}
	err := w.put(ctx, "tier.data", c.Partition, &c.Key, func(o *object) error {
		for blocks.from < blocks.end && o.size < bytesMax && o.err == nil {
			e, block, err := blocks.next()
			if err != nil {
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

// blocker cuts the batches of a source into blocks.
type blocker struct {
	src       Source
	from, end topic.Offset
	expiredMs func(*batch.Batch) int64 // see Writer.expiryOf
	firstMs   int64
	err       error // why the next block cannot be read

	read, block []byte
	compressor  batch.Compressor
}

// next returns the next block, which is valid until the next call. It checks that no offset is missing.
func (k *blocker) next() (e entry, block []byte, err error) {
	e = entry{base: k.from, next: k.from}
	block = k.block[:0]
	var b batch.Batch
	for e.next < k.end && len(block) < blockBytes*3/4 {
		if k.read, err = k.src(e.next, blockBytes-len(block), k.read[:0]); err != nil {
			return e, nil, err
		}

		start, before := len(block), e.next
		if block, err = k.appendRead(block, e.next); err != nil {
			return e, nil, fmt.Errorf("%w: %w", storage.ErrCorrupt, err)
		}

		rest := block[start:]
		for len(rest) > 0 && e.next < k.end {
			if rest, err = batch.Parse(rest, &b); err != nil || b.BaseOffset != e.next {
				return e, nil, fmt.Errorf("%w: no intact batch begins at offset %d", storage.ErrCorrupt, e.next)
			}
			e.next, e.lastMs, e.maxMs = b.End(), max(e.lastMs, b.TimeMs), max(e.maxMs, b.MaxTimestamp())
			k.firstMs = cmp.Or(k.firstMs, b.TimeMs)
		}

		block = block[:len(block)-len(rest)]
		if e.next == before {
			return e, nil, fmt.Errorf("record %d is not readable yet", e.next)
		}
	}

	e.bytes = uint64(len(block))
	k.from = e.next
	k.block = block
	return e, block, nil
}

// appendRead appends the batches of the last read from an offset on, without the expired records that nobody needs.
func (k *blocker) appendRead(block []byte, from topic.Offset) (_ []byte, err error) {
	remover := batch.Remover{From: from, Compressor: &k.compressor,
		NextRemoved: func(topic.Offset) topic.Offset { return math.MaxInt64 }}

	var b batch.Batch
	for rest := k.read; len(rest) > 0; {
		rest, err = batch.Parse(rest, &b)
		if err != nil {
			return nil, err
		}

		remover.ExpiredMs = k.expiredMs(&b)
		block, err = remover.Append(block, b.Raw)
		if err != nil {
			return nil, err
		}
	}

	return remover.Flush(block), nil
}

// object is an object while it is written. After an error it writes nothing more.
type object struct {
	name    state.TierObject
	version uint8
	aead    cipher.AEAD
	out     io.Writer

	size int64
	buf  []byte
	err  error
}

func (o *object) add(content []byte) state.TierPart {
	o.buf = o.aead.Seal(o.buf[:0], nil, content, nil)
	part := state.TierPart{TierObject: o.name, Pos: o.size, Size: int64(len(o.buf)), Sum: sha256.Sum256(o.buf)}
	o.size += part.Size
	if o.err == nil {
		_, o.err = o.out.Write(o.buf)
	}
	return part
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// put uploads an object while fill writes its parts. It reads the object back, because that may become the only copy.
func (w *Writer) put(ctx context.Context, point string, id topic.PartitionID, key *state.TierKey,
	fill func(*object) error) (err error) {
	in, out := io.Pipe()
	sent := crc32.New(castagnoli)
	back := crc32.New(castagnoli)
	o := &object{version: format.Tier.At(w.View.ClusterVersion()), out: io.MultiWriter(out, sent)}
	o.name = state.TierObject{Cluster: w.View.ClusterID(), At: w.View.Applied(), Writer: w.View.Writers().Current(),
		Random: mathrand.Uint32()}
	name := Name(id, o.name)
	if o.aead, err = cipherFor(key, name); err != nil {
		return err
	}

	filled := make(chan error, 1)
	go func() { // it ends when in is closed
		err := cmp.Or(fill(o), o.err)
		out.CloseWithError(err)
		filled <- err
	}()

	err = failpoint.Step(point, func() error { return w.Store.Bucket.Put(ctx, name, in) })
	_ = in.Close()                        // a pipe returns no error
	if errors.Is(err, bucket.ErrExists) { // the name is random, so the first answer was lost
		err = nil
	}
	if err := cmp.Or(err, <-filled); err != nil {
		return err
	}

	w.Store.uploaded.Add(uint64(o.size))
	body, err := w.Store.Bucket.Get(ctx, name, 0, o.size+1)
	if err != nil {
		return err
	}
	defer body.Close()

	size, err := io.CopyBuffer(back, body, slices.Grow(o.buf[:0], blockBytes)[:blockBytes])
	w.Store.downloaded.Add(uint64(size))
	if err == nil && (size != o.size || back.Sum32() != sent.Sum32()) {
		err = fmt.Errorf("the bucket returns other bytes for %s than it has got", name)
	}
	return err
}

// Probe uploads a small object that nothing needs, and returns its name. A sweep deletes it.
func (w *Writer) Probe(ctx context.Context) (name string, _ error) {
	err := w.put(ctx, "tier.probe", 0, new(state.TierKey), func(o *object) error {
		name = Name(0, o.add(nil).TierObject)
		return nil
	})

	return name, err
}

// partitionFields visits what a mark has of a partition.
func partitionFields(p *state.Partition, f *codec.Fields) {
	if f.Reading() {
		p.Tier = new(state.Tier)
	}
	codec.Uint(f, &p.ID)
	codec.UintMax(f, &p.Low, math.MaxInt64)
	p.Tier.Fields(f)
}

// Mark uploads a copy of all tiers.
func (w *Writer) Mark(ctx context.Context) (state.TierMark, error) {
	var all []state.Partition
	for p := range w.View.Partitions() {
		if p.Tier != nil {
			all = append(all, *p)
		}
	}

	m := state.TierMark{Index: w.View.Applied(), TimeMs: w.NowMs}
	rand.Read(m.Key[:])
	err := w.put(ctx, "tier.mark", 0, &m.Key, func(o *object) error {
		m.Part = o.add(codec.AppendFields(format.Tier.AppendHeader(nil, o.version), func(f *codec.Fields) {
			codec.Packed(f, &all, math.MaxInt32, partitionFields)
		}))
		return nil
	})
	return m, err
}

// ReadMark returns the partitions that had a tier at a mark, by ID. They have only ID, Low and Tier.
func (s *Store) ReadMark(ctx context.Context, m *state.TierMark) (all []state.Partition, _ error) {
	content, err := s.part(ctx, 0, &m.Key, m.Part)
	if err != nil {
		return nil, err
	}
	err = parse(content, func(f *codec.Fields) { codec.Packed(f, &all, math.MaxInt32, partitionFields) })
	return all, err
}
