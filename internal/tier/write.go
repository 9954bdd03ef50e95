package tier

import (
	"cmp"
	"context"
	"crypto/cipher"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"iter"
	"math"
	mathrand "math/rand/v2"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/archive/bucket"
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
	pageEntries = 256 // a head has fewer of each level
)

// Source appends stored batches from the one that has an offset on: about most bytes, and at least one batch.
type Source func(from topic.Offset, most int, dst []byte) ([]byte, error)

// Writer writes objects for changes of one state. It deletes nothing, also after an error, because a change whose
// outcome is unknown may be committed. Many goroutines may use it.
type Writer struct {
	Store *Store
	View  *state.View
	NowMs int64 // log time

	objectBytes, pageEntries int // tests lower them; 0 = the constant
}

// Append uploads the records of a partition from its first local one to end-1, and returns the change that makes them
// a part of its tier. A batch ends at end. If only some of the records can be read or stored, the change has those, so
// that no attempt uploads them again.
func (w *Writer) Append(ctx context.Context, p *state.Partition, end topic.Offset, src Source) (*state.TierChange,
	error) {
	c := ChangeOf(p)
	var head []entry
	if p.Tier != nil {
		old, err := w.Store.list(ctx, p, p.Tier.Head)
		if errors.Is(err, storage.ErrCorrupt) { // the disks must not fill up, and the object may come back
			old = []entry{headOf(p)}
		} else if err != nil {
			return nil, err
		}
		head = readable(old, p.Low)
	}
	tables, firstMs, err := w.putData(ctx, c, p.Local(), end, src)
	if len(tables) == 0 {
		return nil, err
	}
	for _, table := range tables {
		c.Tier.Bytes += table.bytes
	}
	c.Tier.FirstMs = cmp.Or(c.Tier.FirstMs, firstMs)
	return c, w.putHead(ctx, c, func(o *object) []entry {
		for _, table := range tables {
			head = o.fold(append(head, table), cmp.Or(w.pageEntries, pageEntries))
		}
		return head
	})
}

// ChangeOf returns the change that leaves the tier of a partition as it is. Without one, it has only a new key.
func ChangeOf(p *state.Partition) *state.TierChange {
	c := &state.TierChange{Partition: p.ID, Low: p.Low}
	if p.Tier != nil {
		c.Before, c.Tier = p.Tier.Head.Sum, *p.Tier
	} else {
		rand.Read(c.Tier.Key[:])
	}
	return c
}

// readable returns a copy of a list, without the entries below an offset.
func readable(list []entry, low topic.Offset) []entry {
	return slices.DeleteFunc(slices.Clone(list), func(e entry) bool { return e.next <= low })
}

// fold moves the last entries of a head into a page if they fill one.
func (o *object) fold(head []entry, page int) []entry {
	for n := len(head) - page; n >= 0 && head[n].level == head[len(head)-1].level; n = len(head) - page {
		head = append(head[:n], o.list(head[n].level+1, head[n:]))
	}
	return head
}

// Erase replaces the first data object of a partition that has a tier, if that has deleted records. Otherwise it
// returns nil. It calls yield often.
func (w *Writer) Erase(ctx context.Context, p *state.Partition, yield func()) (*state.TierChange, error) {
	path := []entry{headOf(p)} // from the head to the table
	var lists [][]entry        // of all but the table, without what is deleted
	for path[len(path)-1].level != levelTable {
		list, err := w.Store.list(ctx, p, path[len(path)-1].part)
		if err != nil {
			return nil, err
		}
		if list = readable(list, p.Low); len(list) == 0 {
			return nil, fmt.Errorf("%w: no list of partition %d has offset %d", storage.ErrCorrupt, p.ID, p.Low)
		}
		lists, path = append(lists, list), append(path, list[0])
	}
	first := path[len(path)-1]
	if first.base >= p.Low {
		return nil, nil
	}
	blocks, err := w.Store.findOffset(ctx, p, first, levelBlock, p.Low)
	if err != nil {
		return nil, err
	}
	next, stop := iter.Pull2(w.Store.parts(ctx, p.ID, &p.Tier.Key, blocks, nil))
	defer stop()
	c := ChangeOf(p)
	fresh, firstMs, err := w.putData(ctx, c, p.Low, first.next, func(_ topic.Offset, _ int, dst []byte) ([]byte, error) {
		yield()
		block, err, _ := next()
		return append(dst, block...), err
	})
	if err != nil {
		return nil, err
	}
	c.Tier.FirstMs = firstMs
	return c, w.putHead(ctx, c, func(o *object) []entry {
		for i := len(lists) - 1; i > 0; i-- {
			fresh = []entry{o.list(path[i].level, append(fresh, lists[i][1:]...))}
		}
		head := append(fresh, lists[0][1:]...)
		c.Tier.Bytes = summary(levelFormer, head).bytes
		return head
	})
}

// putHead uploads a list object, and completes the change with its head.
func (w *Writer) putHead(ctx context.Context, c *state.TierChange, entries func(*object) []entry) error {
	return w.put(ctx, "tier.list", c.Partition, &c.Tier.Key, func(o *object) error {
		list := entries(o)
		head := o.list(levelFormer, list)
		c.Tier.End, c.Tier.Head, c.Tier.LastMs, c.Tier.MaxMs = head.next, head.part, head.lastMs, head.maxMs
		w.Store.cache(head.part.Sum, list) // the next change needs it
		return nil
	})
}

// putData uploads data objects with the records from..end-1. It returns their tables and the first append time, also
// with an error.
func (w *Writer) putData(ctx context.Context, c *state.TierChange, from, end topic.Offset,
	src Source) (tables []entry, firstMs int64, err error) {
	blocks := blocker{src: src, from: from, end: end, expiredMs: w.expiryOf(c.Partition)}
	most := int64(cmp.Or(w.objectBytes, objectBytes))
	for blocks.from < end && err == nil {
		var whole entry
		var readErr error
		err = w.put(ctx, "tier.data", c.Partition, &c.Tier.Key, func(o *object) error {
			var table []entry
			for blocks.from < end && o.size < most && len(table) < entriesMax && o.err == nil {
				e, block, err := blocks.next()
				if readErr = err; err != nil {
					break
				}
				e.part = o.add(block)
				table = append(table, e)
			}
			if len(table) == 0 {
				return readErr
			}
			whole = o.list(levelTable, table)
			return nil
		})
		if err == nil {
			tables, err = append(tables, whole), readErr
		}
	}
	return tables, blocks.firstMs, err
}

// blocker cuts the batches of a source into blocks.
type blocker struct {
	src       Source
	from, end topic.Offset
	expiredMs func(*batch.Batch) int64 // see Writer.expiryOf
	firstMs   int64

	read, block []byte
	compressor  batch.Compressor
}

// next returns the next block, which is valid until the next call. It checks that no offset is missing.
func (k *blocker) next() (e entry, block []byte, err error) {
	e, block = entry{base: k.from, next: k.from}, k.block[:0]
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
			e.next, e.lastMs, e.maxMs = b.End(), b.TimeMs, max(e.maxMs, b.MaxTimestamp())
			k.firstMs = cmp.Or(k.firstMs, b.TimeMs)
		}
		if block = block[:len(block)-len(rest)]; e.next == before {
			return e, nil, fmt.Errorf("record %d is not readable yet", e.next)
		}
	}
	e.bytes, k.from, k.block = uint64(len(block)), e.next, block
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

	size, last int64 // of all parts, and of the last one
	buf        []byte
	err        error
}

func (o *object) add(content []byte) state.TierPart {
	o.buf = o.aead.Seal(o.buf[:0], nil, content, nil)
	part := state.TierPart{TierObject: o.name, Pos: o.size, Size: int64(len(o.buf)), Sum: sha256.Sum256(o.buf)}
	if o.size, o.last = o.size+part.Size, part.Size; o.err == nil {
		_, o.err = o.out.Write(o.buf)
	}
	return part
}

func (o *object) list(level uint8, entries []entry) entry {
	e := summary(level, entries)
	e.part = o.add(appendList(nil, o.version, o.name, entries))
	return e
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// put uploads an object while fill writes its parts. It reads the object back, because that may become the only copy.
func (w *Writer) put(ctx context.Context, point string, id topic.PartitionID, key *state.TierKey,
	fill func(*object) error) (err error) {
	in, out := io.Pipe()
	sent, back := crc32.New(castagnoli), crc32.New(castagnoli)
	o := &object{name: state.TierObject{Cluster: w.View.ClusterID(), At: w.View.Applied(), Random: mathrand.Uint64()},
		version: format.Tier.At(w.View.ClusterVersion()), out: io.MultiWriter(out, sent)}
	name := Name(id, o.name)
	if o.aead, err = cipherFor(key, name); err != nil {
		return err
	}
	filled := make(chan error, 1)
	go func() { // it ends when in is closed
		err := cmp.Or(fill(o), o.err)
		if err == nil {
			err = binary.Write(o.out, binary.BigEndian, uint32(o.last))
		}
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
	body, err := w.Store.Bucket.Get(ctx, name, 0, o.size+trailerBytes+1)
	if err != nil {
		return err
	}
	defer body.Close()
	size, err := io.CopyBuffer(back, body, slices.Grow(o.buf[:0], blockBytes)[:blockBytes])
	w.Store.downloaded.Add(uint64(size))
	if err == nil && (size != o.size+trailerBytes || back.Sum32() != sent.Sum32()) {
		err = fmt.Errorf("the bucket returns other bytes for %s than it has got", name)
	}
	return err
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
