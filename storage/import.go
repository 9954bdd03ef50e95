package storage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"log/slog"
	"path/filepath"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/snapshot"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// StateFunc reads the checkpoint in a snapshot. It must read all chunks.
type StateFunc func(chunks iter.Seq2[[]byte, error]) error

// SnapshotContents describes a snapshot that was read completely and verified.
type SnapshotContents struct {
	Contents
	runs map[topic.PartitionID]span // the last range without a gap of each partition
}

// span is a range of records of a partition: base to next-1.
type span struct{ base, next topic.Offset }

// VerifySnapshot reads a whole snapshot and compares each segment with its description: the CRC of each batch, dense
// offsets, extents, counts, digest and checkpoint. Errors wrap snapshot.ErrCorrupt, snapshot.ErrNewer or ErrNewer, or
// come from the stream or from state.
func VerifySnapshot(ctx context.Context, r snapshot.Source, state StateFunc) (*SnapshotContents, error) {
	s := scanner{ctx: ctx, in: r, state: state, out: SnapshotContents{runs: map[topic.PartitionID]span{}}}
	if err := s.run(); err != nil {
		return nil, err
	}
	return &s.out, nil
}

// CheckCoverage checks that the snapshot has the records low to next-1 of a partition, and none after them.
func (c *SnapshotContents) CheckCoverage(id topic.PartitionID, low, next topic.Offset) error {
	run, ok := c.runs[id]
	switch {
	case ok && run.next > next:
		return fmt.Errorf("partition %d: %w: its records go to %d, the state ends at %d", id, snapshot.ErrCorrupt,
			run.next-1, next)
	case low < next && (!ok || run.base > low || run.next < next):
		return fmt.Errorf("partition %d: %w: records %d to %d should be there, %d to %d are", id, snapshot.ErrCorrupt,
			low, next-1, run.base, run.next-1)
	}
	return nil
}

// scanner reads the chunks of a snapshot.
type scanner struct {
	ctx   context.Context
	in    snapshot.Source
	state StateFunc
	build *rebuilder // nil = only verify
	skip  int        // how many of the first segments the source leaves out; see RestoreOptions.Resume
	out   SnapshotContents

	chunk snapshot.Chunk // the current chunk
	ended bool           // the stream has ended without an error
}

// run reads all segments.
func (s *scanner) run() error {
	if err := s.advance(); err != nil {
		return err
	}

	list := s.in.Head().Segments
	for i := s.skip; i < len(list); i++ {
		if err := s.segment(&list[i], i == len(list)-1); err != nil {
			return fmt.Errorf("segment %d to %d: %w", list[i].First, list[i].Last, err)
		}
	}

	if !s.ended {
		return fmt.Errorf("%w: a chunk of kind %d after the last segment", snapshot.ErrCorrupt, s.chunk.Kind)
	}
	return nil
}

// advance reads the next chunk.
func (s *scanner) advance() error {
	if err := s.ctx.Err(); err != nil {
		return context.Cause(s.ctx)
	}
	var err error
	s.chunk, err = s.in.Next()
	if err == io.EOF {
		s.ended = true
		return nil
	}
	return err
}

// is reports whether the current chunk has this kind.
func (s *scanner) is(k snapshot.Kind) bool { return !s.ended && s.chunk.Kind == k }

// segment reads one segment: its description, its values and, if it is the last one, the checkpoint. Each value is
// verified before it is passed to the rebuilder.
func (s *scanner) segment(listed *snapshot.Segment, last bool) error {
	summary, err := s.describe(listed, last)
	if err != nil {
		return err
	}

	check := verifier{want: summary, sum: xxhash.New()}
	if err := s.build.begin(summary); err != nil {
		return err
	}

	for s.is(snapshot.KindValue) {
		id, base, value, err := s.chunk.Value()
		if err == nil {
			err = inSnapshot(check.value(id, base, value))
		}
		if err == nil {
			err = s.build.value(value)
		}
		if err == nil {
			err = s.advance()
		}
		if err != nil {
			return err
		}
	}

	if last {
		if err := s.checkpoint(&check); err != nil {
			return err
		}
	}

	// Missing values show only in the totals. Compare these before the rebuilder seals the segment.
	if err := inSnapshot(check.end()); err != nil {
		return err
	}

	s.out.add(summary)
	return s.build.end(summary)
}

// ParseDescription decodes a chunk of snapshot.KindSegment. An error wraps snapshot.ErrCorrupt or ErrNewer.
func ParseDescription(payload []byte) (*Summary, error) {
	summary, err := parseSummary(payload)
	if format.IsIncompatible(err) {
		return nil, err
	}
	return summary, inSnapshot(err)
}

// describe reads the description of a segment and compares it with the snapshot's header.
func (s *scanner) describe(listed *snapshot.Segment, last bool) (*Summary, error) {
	if !s.is(snapshot.KindSegment) {
		return nil, fmt.Errorf("%w: it is missing", snapshot.ErrCorrupt)
	}

	summary, err := ParseDescription(s.chunk.Payload)
	if err != nil {
		return nil, err
	}

	summary.Publishers = nil // a snapshot has no short batches
	got := summary.inSnapshot()

	// The header also counts the unreadable records that the export has left out, so do not compare these two totals.
	got.Records = listed.Records
	got.Bytes = listed.Bytes

	// Only the last segment has a checkpoint, and it ends in the term of the snapshot.
	if got != *listed || last != (summary.Chunks > 0) || last && summary.End.Term != s.in.Head().Term {
		return nil, fmt.Errorf("%w: its description %+v, with %d chunks of state, does not match the list",
			snapshot.ErrCorrupt, got, summary.Chunks)
	}

	// A partition may skip trimmed offsets from one segment to the next, but must never go back.
	for e := range summary.Extents.All() {
		if run, ok := s.out.runs[e.Partition]; ok && e.Base < run.next {
			return nil, fmt.Errorf("%w: partition %d goes back from %d to %d", snapshot.ErrCorrupt, e.Partition,
				run.next, e.Base)
		}
	}
	return summary, s.advance()
}

// checkpoint passes the chunks of the checkpoint to state while they are read.
func (s *scanner) checkpoint(check *verifier) error {
	var streamErr error
	err := s.state(func(yield func([]byte, error) bool) {
		for s.is(snapshot.KindState) {
			streamErr = inSnapshot(check.chunk(check.chunks, s.chunk.Payload))
			if streamErr == nil && !yield(s.chunk.Payload, nil) {
				return
			}

			if streamErr == nil {
				streamErr = s.advance()
			}
			if streamErr != nil {
				yield(nil, streamErr)
				return
			}
		}
	})

	// An error of the stream comes first, because it has caused any error of state.
	if streamErr != nil {
		return streamErr
	}

	if err != nil {
		return fmt.Errorf("state: %w", err)
	}
	return nil
}

// add adds a segment that was read completely. Records before a gap are not readable, so the gap starts a new range.
func (c *SnapshotContents) add(summary *Summary) {
	c.join(summary.Contents)
	for e := range summary.Extents.All() {
		run, ok := c.runs[e.Partition]
		if !ok || run.next != e.Base {
			run.base = e.Base
		}
		run.next = e.Next
		c.runs[e.Partition] = run
	}
}

// inSnapshot marks an error of a verifier as damage of the snapshot.
func inSnapshot(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", snapshot.ErrCorrupt, err)
}

// rebuilder writes the segments of a snapshot into an empty log. A nil one does nothing.
type rebuilder struct {
	log        *Log
	checkpoint func() (iter.Seq[[]byte], []byte) // checkpoint of the last segment, and the members for its position
	copier     copier
	sealed     []*segment
}

// resume takes over the segments that an earlier restore has sealed, and deletes the one that it was writing.
func (r *rebuilder) resume() error {
	found, err := scan(r.log.options.Dir, r.log.options.Keys)
	if err != nil {
		return err
	}

	for _, st := range slices.Concat(found.strays, found.unsealed) {
		// Segments are restored in order, so only a folder after the sealed ones can be unfinished.
		if n := len(found.sealed); n > 0 && st.First <= found.sealed[n-1].Last {
			return fmt.Errorf("%s: %w; delete the data directory, and start again", st.Dir, ErrCorrupt)
		}
		if err := remove(st.Dir); err != nil {
			return err
		}
	}

	r.sealed = found.sealed
	return nil
}

// begin opens a segment.
func (r *rebuilder) begin(summary *Summary) error {
	if r == nil {
		return nil
	}
	to, err := r.log.newBuilder(summary.ID, ballastBytes, summary.Contents.Bytes+openSpareBytes)
	if err != nil {
		return err
	}
	r.copier = copier{log: r.log, to: to}
	return nil
}

// value adds complete batches.
func (r *rebuilder) value(value []byte) error {
	if r == nil {
		return nil
	}

	// The copier collects batches, so it needs a copy that outlives the current chunk.
	return r.copier.add(slices.Clone(value))
}

// end compares the written segment with its description, and seals it like any other segment.
func (r *rebuilder) end(summary *Summary) error {
	if r == nil {
		return nil
	}
	if err := r.copier.flush(); err != nil {
		return err
	}

	to := r.copier.to
	got := new(Summary)
	to.describe(got)
	got.Contents.Values = summary.Contents.Values // the batches may be grouped differently
	if got.Contents != summary.Contents || !slices.Equal(got.Extents.list, slices.Collect(summary.Extents.All())) {
		return fmt.Errorf("%w: it holds %+v, the snapshot %+v", ErrCorrupt, got.Contents, summary.Contents)
	}

	rotation := Rotation{Number: summary.Last, Point: summary.End, Version: summary.Version}
	if summary.Chunks > 0 {
		rotation.Checkpoint, rotation.Point.Meta = r.checkpoint()
	}
	if err := r.log.seal(sealing{builder: to, rotation: rotation, from: summary.From}, tryOnce); err != nil {
		return err
	}

	r.sealed = append(r.sealed, to.seg)
	return to.seg.close()
}

// RestoreOptions are the options of Restore.
type RestoreOptions struct {
	Dir    string // the log's folder; created if missing, and must not contain segments
	Keys   *keyring.Ring
	Logger *slog.Logger
	State  StateFunc // reads the checkpoint in the snapshot
	// Checkpoint is called after State. It returns the checkpoint and the metadata for the last segment.
	Checkpoint func() (iter.Seq[[]byte], []byte)

	// Resume, if it is set, makes Restore continue an interrupted Restore of the same snapshot, which must not have sealed
	// the last segment. It is called first, with the number of segments that Dir has. The source must leave these out.
	Resume func(sealed int)
}

// Restore writes the segments of a snapshot to an empty folder, and seals them like any others. With o.Resume, it
// continues after the segments that an earlier attempt has sealed. After an error, the caller must make sure that no
// log is opened on the folder.
func Restore(ctx context.Context, r snapshot.Source, o RestoreOptions) (Head, error) {
	options := Options{Dir: o.Dir, Keys: o.Keys, Logger: o.Logger}
	if err := options.fitDisk(); err != nil {
		return Head{}, err
	}

	l := newLog(options)

	// Make the folders durable that fitDisk has created.
	if err := errors.Join(durable.SyncDir(o.Dir), durable.SyncDir(filepath.Dir(o.Dir))); err != nil {
		return Head{}, err
	}

	// The snapshot may come from a node with larger segments. The value log must have space for the largest one.
	for _, s := range r.Head().Segments {
		l.options.SegmentBytes = min(max(l.options.SegmentBytes, int64(s.Bytes)), segmentBytesMax)
	}

	l.metrics = newMetrics(nil, l)

	b := &rebuilder{log: l, checkpoint: o.Checkpoint}
	if o.Resume != nil {
		if err := b.resume(); err != nil {
			return Head{}, err
		}
		o.Resume(len(b.sealed))
	}

	s := scanner{ctx: ctx, in: r, state: o.State, build: b, skip: len(b.sealed),
		out: SnapshotContents{runs: map[topic.PartitionID]span{}}}
	if err := s.run(); err != nil {
		if b.copier.to != nil {
			err = errors.Join(err, b.copier.to.discard())
		}
		return Head{}, err
	}

	// One edit writes the MANIFEST for all segments.
	return *headOf(b.sealed, 0), l.commit(edit{add: b.sealed})
}

// segmentBytesMax keeps a value log below the 2 GiB that Badger can address.
const segmentBytesMax = 1<<31 - 1 - overshootBytes
