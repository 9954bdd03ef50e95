package storage

import (
	"cmp"
	"fmt"
	"io"
	"slices"

	"github.com/waxwing-mq/waxwing/protocol/snapshot"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// The archive stores an export in parts, so that each segment is uploaded once. The parts leave out no records.

// Segments returns the pinned segments, oldest first. ok is false if there are none, or if records may be missing.
func (p *Pin) Segments() (ids []plan.ID, ok bool) {
	for _, s := range p.segments {
		ids = append(ids, s.ID)
	}
	return ids, p.complete && len(ids) > 0
}

// ExportSegment streams the description and the values of one pinned segment, and an index of them. The caller sets
// head as for Export, and keeps the pin until it has closed the export.
func (p *Pin) ExportSegment(id plan.ID, head snapshot.Head) (*Export, error) {
	i := slices.IndexFunc(p.segments, func(s *segment) bool { return s.ID == id })
	if i < 0 {
		return nil, fmt.Errorf("export segment %s: it is not pinned", id)
	}
	return p.exportPart(p.segments[i:i+1], head, func(e *Export, s *segment) error {
		e.encoder.Indexed = true
		return e.writeSegment(s, false)
	}), nil
}

// ExportCheckpoint streams the rest of an export of all pinned segments: the header that lists them, and the
// description and checkpoint of the last one. It is used like ExportSegment.
func (p *Pin) ExportCheckpoint(head snapshot.Head) (*Export, error) {
	if n := len(p.segments); n == 0 || p.segments[n-1].summary.Load().Chunks == 0 {
		return nil, fmt.Errorf("export the checkpoint: %w", ErrIncomplete)
	}
	return p.exportPart(p.segments, head, (*Export).writeCheckpoint), nil
}

// exportPart streams a header that lists some segments, followed by the output of write for the last of them.
func (p *Pin) exportPart(list []*segment, head snapshot.Head, write func(*Export, *segment) error) *Export {
	e := &Export{pin: &Pin{log: p.log}, head: headFor(head, list)} // an empty pin: Close releases nothing
	e.Reader, e.pipe = io.Pipe()

	// Look the segment up again: a repair may have replaced the pinned copy by an intact one.
	s := p.log.Exporter.forCopy(list[len(list)-1].name())
	e.work.Go(func() {
		err := e.flush(e.encoder.Begin(e.buf, &e.head))
		if err == nil {
			err = write(e, s)
		}
		if err != nil {
			e.pipe.CloseWithError(fmt.Errorf("export segment %s: %w", s.name(), p.log.Scrubber.noteDamage(s, err)))
			return
		}
		e.pipe.CloseWithError(e.flush(e.encoder.End(e.buf)))
	})

	return e
}

// writeCheckpoint writes the description and the checkpoint of a segment.
func (e *Export) writeCheckpoint(s *segment) error {
	e.buf = e.encoder.Chunk(e.buf, snapshot.KindSegment, describe(*s.summary.Load(), true))
	for chunk, err := range e.pin.log.checkpointOf(s) {
		if err == nil {
			err = e.flush(e.encoder.Chunk(e.buf, snapshot.KindState, chunk))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// JoinDescriptions combines two descriptions of one segment, from ExportSegment and from ExportCheckpoint. The result
// is the first, with the checkpoint of the second. They may come from two nodes that have arranged or compressed the
// same batches differently. An error means that one is damaged, unless it wraps ErrNewer.
func JoinDescriptions(ofSegment, ofCheckpoint []byte) ([]byte, error) {
	summary, err := parseSummary(ofSegment)
	last, lastErr := parseSummary(ofCheckpoint)
	if err = cmp.Or(err, lastErr); err != nil {
		return nil, err
	}

	if want := listed(last); !want.is(summary) {
		return nil, fmt.Errorf("it has %+v, the checkpoint is of %+v", listed(summary), want)
	}

	summary.Chunks = last.Chunks
	summary.ChunkSum = last.ChunkSum
	return summary.append(nil), nil
}
