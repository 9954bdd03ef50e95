package storage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"slices"
	"sync"

	"github.com/dgraph-io/badger/v4"

	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/snapshot"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// exportPartBytes is how much an export encodes before it waits for its reader.
const exportPartBytes = 256 << 10

// ErrInstalled means that an install has replaced the segments of an export. The other node may have merged them
// later, without records that the checkpoint of the export still needs.
var ErrInstalled = errors.New("this node has taken newer segments from the leader meanwhile; try again")

// Export streams the log up to the end of a sealed segment in the format of package snapshot: all segments up to there,
// and the checkpoint of the last one. While it reads a segment, it compares it with its summary, and ends the stream
// with an error if they differ. It leaves out the records that cannot be read any more; a segment that has some is read
// twice. It needs memory for one part and for the largest list of partitions.
type Export struct {
	io.Reader
	pipe *io.PipeWriter
	pin  *Pin
	head snapshot.Head
	work sync.WaitGroup

	readable *Readable // nil = all records

	// Owned by write.
	encoder    snapshot.Writer
	buf        []byte // encoded and not yet in the pipe
	full       []byte // buffer for a value, with its short batches restored
	kept       []byte // buffer for the readable records of that value
	compressor batch.Compressor
}

// Export streams the segments up to the given number, which must be sealed. The caller sets Cluster, Node, Program and
// the time in head. The export takes over the pin, even if it returns an error. Call Close when it is no longer needed.
//
// readable gets the checkpoint of the last segment, and returns which records can be read in that state. If it is nil,
// all records are exported.
func (p *Pin) Export(number uint64, head snapshot.Head,
	readable func(chunks iter.Seq2[[]byte, error]) (*Readable, error)) (_ *Export, err error) {
	last := slices.IndexFunc(p.segments, func(s *segment) bool { return s.Last == number })
	if p.log.edits.lastInstalled() >= number {
		p.Release()
		return nil, fmt.Errorf("export up to segment %d: %w", number, ErrInstalled)
	}
	if last < 0 {
		p.Release()
		return nil, fmt.Errorf("export up to segment %d: it is not sealed", number)
	}

	e := &Export{pin: p, head: headFor(head, p.segments[:last+1])}
	if readable != nil {
		if e.readable, err = readable(p.log.checkpointOf(p.segments[last])); err != nil {
			p.Release()
			return nil, fmt.Errorf("export up to segment %d: %w", number, err)
		}
	}

	e.Reader, e.pipe = io.Pipe()
	e.work.Go(func() { e.pipe.CloseWithError(e.write(p.segments[:last+1])) })
	return e, nil
}

// headFor adds segments to the header of a snapshot.
func headFor(head snapshot.Head, segments []*segment) snapshot.Head {
	for _, s := range segments {
		summary := s.summary.Load()
		head.Segments = append(head.Segments, summary.inSnapshot())
		head.Index = summary.End.Index
		head.Term = summary.End.Term
	}
	return head
}

// inSnapshot describes a segment for the header of a snapshot.
func (s *Summary) inSnapshot() snapshot.Segment {
	return snapshot.Segment{First: s.First, Last: s.Last, From: s.From, Index: s.End.Index, Records: s.Contents.Records,
		Bytes: s.Contents.Bytes}
}

// Head returns the header of the stream.
func (e *Export) Head() *snapshot.Head { return &e.head }

// Close ends the export and releases its pin. It can be called more than once.
func (e *Export) Close() {
	e.pipe.CloseWithError(fmt.Errorf("export: %w", ErrClosed))
	e.work.Wait()
	e.pin.Release()
}

// write writes the whole stream.
func (e *Export) write(segments []*segment) error {
	if err := e.flush(e.encoder.Begin(e.buf, &e.head)); err != nil {
		return err
	}

	for i, s := range segments {
		// Look the segment up again: a repair may have replaced the pinned copy by an intact one.
		s = e.pin.log.Exporter.forCopy(s.name())
		if err := e.writeSegment(s, i == len(segments)-1); err != nil {
			return fmt.Errorf("export segment %s: %w", s.name(), e.pin.log.Scrubber.noteDamage(s, err))
		}
	}

	e.pin.Release()
	return e.flush(e.encoder.End(e.buf))
}

// flush writes a part to the pipe, which blocks until the reader has taken it. The part's memory is then reused.
func (e *Export) flush(part []byte) error {
	e.buf = part[:0]
	return failpoint.Step("export.read", func() error {
		_, err := e.pipe.Write(part)
		return err
	})
}

// writeSegment writes the description and the values of a segment. Only the last one gets its checkpoint.
func (e *Export) writeSegment(s *segment, last bool) error {
	summary := *s.summary.Load() // a copy, because filtering changes it
	db, err := s.acquire()
	if err != nil {
		return err
	}
	defer s.release()

	// Read the files into the page cache first, because reading them from disk in key order would be slow.
	if err := warm(s.dir, &summary, nil); err != nil {
		return err
	}

	// The description precedes the values in the stream, and must match them. So if records are left out, a first pass
	// computes the totals and extents of the remaining ones.
	filter := e.readable != nil && (e.readable.excludesSome(&summary) ||
		summary.Extents.contains(func(x Extent) bool { return x.Partition == e.readable.Sparse }))
	if filter {
		summary.Contents = Contents{}
		summary.Extents = Extents{}
		if err := e.eachValue(s, db, true, summary.add); err != nil {
			return err
		}
	}

	if err := e.flush(e.encoder.Chunk(e.buf, snapshot.KindSegment, describe(summary, last))); err != nil {
		return err
	}

	err = e.eachValue(s, db, filter, func(id topic.PartitionID, base topic.Offset, value []byte) error {
		if id != checkpointID {
			e.buf = e.encoder.Value(e.buf, id, base, value)
		} else if last {
			e.buf = e.encoder.Chunk(e.buf, snapshot.KindState, value)
		}

		if len(e.buf) < exportPartBytes {
			return nil
		}
		return e.flush(e.buf)
	})
	if err != nil {
		return err
	}
	return e.flush(e.buf)
}

// describe encodes the summary of a segment for the stream, without its files, publishers and cluster members.
func describe(summary Summary, checkpoint bool) []byte {
	summary.Files = nil
	summary.Publishers = nil
	summary.End.Meta = nil
	if !checkpoint {
		summary.Chunks, summary.ChunkSum = 0, 0
	}
	return summary.append(nil)
}

// add adds a value to the totals and extents. Values must come in key order, and must have no short batches.
func (s *Summary) add(id topic.PartitionID, _ topic.Offset, value []byte) (err error) {
	if id == checkpointID {
		return nil
	}
	if n := s.Extents.Len(); n == 0 || s.Extents.at(n-1).Partition != id {
		s.Extents.list = append(s.Extents.list, Extent{})
	}

	s.Contents.Values++
	for b := new(batch.Batch); len(value) > 0; {
		if value, err = batch.Parse(value, b); err != nil {
			return err
		}
		s.Contents.add(b.Raw, b.Len())
		s.Extents.list[s.Extents.Len()-1].grow(&Batch{Partition: id, Base: b.BaseOffset, Count: b.Count, TimeMs: b.TimeMs,
			Raw: b.Raw})
	}

	return nil
}

// eachValue verifies a segment and visits its values, with short batches restored. If filter is set, it leaves out
// unreadable records.
func (e *Export) eachValue(s *segment, db *badger.DB, filter bool,
	visit func(topic.PartitionID, topic.Offset, []byte) error) error {
	summary := s.summary.Load()
	checked := func(id topic.PartitionID, base topic.Offset, value []byte) (err error) {
		if id == checkpointID {
			return visit(id, base, value)
		}

		if e.full, err = summary.Publishers.Restore(e.full[:0], value, math.MaxInt); err != nil {
			return err
		} else if !filter {
			return visit(id, base, e.full)
		}

		if e.kept, err = e.readable.filter(e.kept[:0], id, e.full, &e.compressor); err != nil || len(e.kept) == 0 {
			return err
		}
		return visit(id, max(base, e.readable.Low(id)), e.kept)
	}

	return guarded(s.markCorrupt, func() error { return compare(context.Background(), summary, db, checked) })
}
