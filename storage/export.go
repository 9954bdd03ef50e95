package storage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"sync"

	"github.com/dgraph-io/badger/v4"

	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/internal/snapshot"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// exportPartBytes is how much an export encodes before it waits for its reader.
const exportPartBytes = 256 << 10

// ErrInstalled means that an install has replaced the segments of an export. The other node may have merged them
// later, without records that the checkpoint of the export still needs.
var ErrInstalled = errors.New("this node has taken newer segments from the leader meanwhile; try again")

// Export streams the log up to the end of a sealed segment in the format of package snapshot: all segments up to there,
// and the checkpoint of the last one. While it reads a segment, it compares it with its summary, and ends the stream
// with an error if they differ. It needs memory for one part and for the largest list of partitions.
type Export struct {
	io.Reader
	pipe *io.PipeWriter
	pin  *Pin
	head snapshot.Head
	work sync.WaitGroup

	// Owned by write.
	encoder snapshot.Writer
	buf     []byte // encoded and not yet in the pipe
	full    []byte // memory for a value
}

// Export streams the segments up to the given number, which must be sealed. The caller sets Cluster, Node, Program and
// the time in head. The export takes over the pin, even if it returns an error. Call Close when it is no longer needed.
func (h *Pin) Export(number uint64, head snapshot.Head) (*Export, error) {
	last := slices.IndexFunc(h.segments, func(s *segment) bool { return s.Last == number })
	if h.log.edits.lastInstalled() >= number {
		h.Release()
		return nil, fmt.Errorf("export up to segment %d: %w", number, ErrInstalled)
	}
	if last < 0 {
		h.Release()
		return nil, fmt.Errorf("export up to segment %d: it is not sealed", number)
	}
	for _, s := range h.segments[:last+1] {
		m := s.summary.Load()
		head.Segments, head.Index, head.Term = append(head.Segments, m.inSnapshot()), m.End.Index, m.End.Term
	}
	e := &Export{pin: h, head: head}
	e.Reader, e.pipe = io.Pipe()
	e.work.Go(func() { e.pipe.CloseWithError(e.write(h.segments[:last+1])) })
	return e, nil
}

// inSnapshot describes a segment for the header of a snapshot.
func (m *Summary) inSnapshot() snapshot.Segment {
	return snapshot.Segment{First: m.First, Last: m.Last, From: m.From, Index: m.End.Index, Records: m.Contents.Records,
		Bytes: m.Contents.Bytes}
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
		s = e.pin.log.forCopy(s.name()) // it may have been repaired
		if err := e.writeSegment(s, i == len(segments)-1); err != nil {
			return fmt.Errorf("export segment %s: %w", s.name(), e.pin.log.noteDamage(s, err))
		}
	}
	e.pin.Release()
	return e.flush(e.encoder.End(e.buf))
}

// flush waits until the reader has taken a part, and keeps its memory.
func (e *Export) flush(part []byte) error {
	e.buf = part[:0]
	return failpoint.Step("export.read", func() error {
		_, err := e.pipe.Write(part)
		return err
	})
}

// writeSegment writes the description and the values of a segment. Only the last one gets its checkpoint.
func (e *Export) writeSegment(s *segment, last bool) error {
	m := s.summary.Load()
	if err := e.flush(e.encoder.Chunk(e.buf, snapshot.KindSegment, describe(*m, last))); err != nil {
		return err
	}
	db, err := s.enter()
	if err != nil {
		return err
	}
	defer s.leave()
	if err := warm(s.dir, m, nil); err != nil {
		return err
	}
	write := func(item *badger.Item) error { return e.writeValue(item, m.Publishers, last) }
	if err := guarded(s.markCorrupt, func() error { return compare(context.Background(), m, db, write) }); err != nil {
		return err
	}
	return e.flush(e.buf)
}

// describe encodes the summary of a segment for the stream, without its files, publishers and cluster members.
func describe(m Summary, checkpoint bool) []byte {
	m.Files, m.Publishers, m.End.Meta = nil, nil, nil
	if !checkpoint {
		m.Chunks, m.ChunkSum = 0, 0
	}
	return m.append(nil)
}

// writeValue writes a value with its batches in full.
func (e *Export) writeValue(item *badger.Item, publishers batch.Publishers, checkpoint bool) error {
	id, base := partitionOf(item.Key()), baseOf(item.Key())
	err := item.Value(func(value []byte) (err error) {
		switch {
		case id != checkpointID:
			e.full, err = publishers.Restore(e.full[:0], value, math.MaxInt)
			e.buf = e.encoder.Value(e.buf, id, base, e.full)
		case checkpoint:
			e.buf = e.encoder.Chunk(e.buf, snapshot.KindState, value)
		}
		return err
	})
	if err != nil || len(e.buf) < exportPartBytes {
		return err
	}
	return e.flush(e.buf)
}
