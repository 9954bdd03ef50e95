package storage

import (
	"fmt"
	"io"

	"github.com/cespare/xxhash/v2"
	"github.com/dgraph-io/badger/v4"

	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/snapshot"
)

// Export streams the log up to the end of a sealed segment in the format of package snapshot: all segments up to there,
// and the checkpoint of the last one. While it reads a segment, it compares it with its summary, and ends the stream
// with an error if they differ. It needs memory for one read and for the largest list of partitions. Only one goroutine
// may use it at a time.
type Export struct {
	pin      *Pin
	head     snapshot.Head
	segments []*segment
	w        snapshot.Writer
	buf      []byte // encoded and not yet read
	off      int
	begun    bool
	next     int // index of the next segment
	open     *exporting
	err      error
}

// exporting is the segment being read.
type exporting struct {
	seg   *segment
	last  bool // its checkpoint is part of the stream
	txn   *badger.Txn
	it    *badger.Iterator
	check verifier
}

// Export streams the segments up to the given number, which must be sealed. The caller sets Cluster, Node, Program and
// the time in head. The export takes over the pin, even if it returns an error. Call Close when it is no longer needed.
func (h *Pin) Export(number uint64, head snapshot.Head) (*Export, error) {
	e := &Export{pin: h, head: head}
	for _, s := range h.segments {
		m := s.summary.Load()
		if s.Last > number {
			break
		}
		e.segments = append(e.segments, s)
		e.head.Segments = append(e.head.Segments, snapshot.Segment{First: m.First, Last: m.Last, From: m.From,
			Index: m.End.Index, Records: m.Contents.Records, Bytes: m.Contents.Bytes})
		e.head.Index, e.head.Term = m.End.Index, m.End.Term
	}
	if n := len(e.segments); n == 0 || e.segments[n-1].Last != number {
		h.Release()
		return nil, fmt.Errorf("export up to segment %d: it is not sealed", number)
	}
	return e, nil
}

// Head returns the header of the stream.
func (e *Export) Head() *snapshot.Head { return &e.head }

// Read implements io.Reader.
func (e *Export) Read(p []byte) (n int, err error) {
	for n < len(p) {
		if e.off == len(e.buf) {
			if e.err != nil {
				break
			}
			e.buf, e.off = e.buf[:0], 0
			e.err = failpoint.Step("export.read", func() error { return e.fill(len(p) - n) })
			continue
		}
		m := copy(p[n:], e.buf[e.off:])
		n, e.off = n+m, e.off+m
	}
	if n > 0 {
		return n, nil
	}
	return 0, e.err
}

// fill encodes about want more bytes, or the rest of the segment if that is less.
func (e *Export) fill(want int) error {
	switch {
	case !e.begun:
		e.begun = true
		e.buf = e.w.Begin(e.buf, &e.head)
		return nil
	case e.open != nil:
		return e.values(want)
	case e.next < len(e.segments):
		return e.begin()
	}
	e.buf = e.w.End(e.buf)
	e.pin.Release()
	return io.EOF
}

// begin opens the next segment and encodes its description. Only the checkpoint of the last segment is exported.
func (e *Export) begin() error {
	s := e.pin.log.forCopy(e.segments[e.next].name()) // it may have been repaired
	m := s.summary.Load()
	db, err := s.enter()
	if err != nil {
		return fmt.Errorf("export segment %s: %w", s.name(), e.pin.log.noteDamage(s, err))
	}
	x := &exporting{seg: s, last: e.next == len(e.segments)-1, check: verifier{want: m, sum: xxhash.New()}}
	e.open = x
	e.next++
	if err := warm(s.dir, m, nil); err != nil {
		return fmt.Errorf("export segment %s: %w", s.name(), e.pin.log.noteDamage(s, err))
	}
	err = guarded(s.markCorrupt, func() error {
		x.txn = db.NewTransactionAt(timestamp, false)
		x.it = x.txn.NewIterator(badger.IteratorOptions{}) // no prefetch: it would fault beyond recover
		x.it.Rewind()
		return nil
	})
	if err != nil {
		return fmt.Errorf("export segment %s: %w", s.name(), err)
	}
	e.buf = e.w.Chunk(e.buf, snapshot.KindSegment, x.describe(m))
	return nil
}

// describe encodes the summary of a segment for the stream, without the files and without the members of the cluster.
func (x *exporting) describe(m *Summary) []byte {
	d := *m
	d.Files, d.End.Meta = nil, nil
	if !x.last {
		d.Chunks, d.ChunkSum = 0, 0
	}
	return d.append(nil)
}

// values encodes values. After the last one, it compares the segment with its summary.
func (e *Export) values(want int) error {
	x, whole := e.open, false
	err := guarded(x.seg.markCorrupt, func() error {
		for ; len(e.buf) < want && x.it.Valid(); x.it.Next() {
			if err := e.value(x.it.Item()); err != nil {
				return err
			}
		}
		if whole = !x.it.Valid(); whole {
			return x.check.end()
		}
		return nil
	})
	if err != nil {
		e.buf = e.buf[:0] // these values were not checked
		return fmt.Errorf("export segment %s: %w", x.seg.name(), e.pin.log.noteDamage(x.seg, err))
	}
	if whole {
		e.leave()
	}
	return nil
}

func (e *Export) value(item *badger.Item) error {
	if err := e.open.check.item(item); err != nil {
		return err
	}
	id, base := partitionOf(item.Key()), baseOf(item.Key())
	return item.Value(func(value []byte) error {
		switch {
		case id != checkpointID:
			e.buf = e.w.Value(e.buf, id, base, value)
		case e.open.last:
			e.buf = e.w.Chunk(e.buf, snapshot.KindState, value)
		}
		return nil
	})
}

// leave releases the open segment.
func (e *Export) leave() {
	x := e.open
	if x == nil {
		return
	}
	e.open = nil
	_ = guarded(x.seg.markCorrupt, func() error {
		if x.it != nil {
			x.it.Close()
		}
		if x.txn != nil {
			x.txn.Discard()
		}
		return nil
	})
	x.seg.leave()
}

// Close ends the export and releases its pin. It can be called more than once.
func (e *Export) Close() {
	e.leave()
	e.pin.Release()
	if e.err == nil {
		e.err = fmt.Errorf("export: %w", ErrClosed)
	}
}
