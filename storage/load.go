package storage

import (
	"errors"
	"fmt"
	"iter"
	"os"
	"path/filepath"

	"github.com/dgraph-io/badger/v4"

	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/storage/plan"
	"github.com/waxwing-mq/waxwing/topic"
)

// Head describes the newest sealed segment. The raft log is only needed after its end.
type Head struct {
	Number uint64 // of the segment
	From   uint64 // raft index of its first entry
	Point  LogPosition
	Dir    string // the segment's folder

	// Installed means that the segment was installed from another node, so the raft log may start after it.
	Installed bool
}

func headOf(s *segment) *Head {
	m := s.manifest.Load()
	return &Head{Number: m.Last, From: m.From, Point: m.End, Dir: s.dir}
}

// load opens the sealed segments, deletes the others, and starts the active segment.
func (l *Log) load() error {
	dir := filepath.Join(l.options.Dir, segmentsDir)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := l.look(); err != nil {
		return err
	}
	if err := l.disk.now.Load().checkSize(l.options.Dir, l.options.SegmentBytes); err != nil {
		return err
	}
	installed, err := l.loadInstall()
	if err != nil {
		return fmt.Errorf("finish an install: %w", err)
	}
	f, err := scan(dir)
	if err != nil {
		return err
	}
	for _, folder := range f.damaged {
		to, err := quarantine(l.options.Dir, folder)
		if err != nil {
			return fmt.Errorf("quarantine a damaged segment: %w", err)
		}
		l.options.Logger.Error("segment quarantined: its file SEALED is damaged", "segment", filepath.Base(folder), "to",
			to, "do", l.quarantineAdvice())
		l.repairs.addQuarantined(filepath.Base(folder), to, errManifest)
	}
	if err := l.checkHead(&f, installed); err != nil {
		return err
	}
	for _, folder := range f.unsealed {
		if err := failpoint.Step("storage.empty", func() error { return remove(folder) }); err != nil {
			return fmt.Errorf("delete an unsealed segment: %w", err)
		}
	}
	for _, s := range f.sealed {
		s.open = l.opener(s, s.manifest.Load(), func(error) { s.markCorrupt() })
	}
	l.set.change(func([]*segment) []*segment { return f.sealed })
	if n := len(f.sealed); n > 0 {
		h := headOf(f.sealed[n-1])
		h.Installed = installed.endsAt(h)
		l.head.Store(h)
	}
	l.loadScrub(f.sealed)
	l.next.open = func(number uint64) (*builder, error) {
		return l.newBuilder(segmentID{first: number, last: number}, ballastBytes, openSpareBytes)
	}
	l.next.wanted, l.next.log, l.next.fail = make(chan struct{}, 1), l.options.Logger, l.fail
	if err := l.forgetBelow(); err != nil {
		return fmt.Errorf("delete what was received from another node: %w", err)
	}
	return l.beginActive()
}

// beginActive creates an empty active segment after the head.
func (l *Log) beginActive() error {
	l.number, l.from = 1, 1
	if h, ok := l.Head(); ok {
		l.number, l.from = h.Number+1, h.Point.Index+1
	}
	free, _, err := diskSpace(l.options.Dir)
	if err != nil {
		return err
	}
	b, err := l.newBuilder(segmentID{first: l.number, last: l.number}, firstBallast(free, l.options.SegmentBytes),
		firstSpareBytes)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrFailed, err)
	}
	l.activate(b)
	return nil
}

// Head returns the newest sealed segment. ok is false if there is none.
func (l *Log) Head() (h Head, ok bool) {
	if p := l.head.Load(); p != nil {
		return *p, true
	}
	return Head{}, false
}

// ReadHead returns the head of a stopped log. It only reads the folder. ok is false if it has no sealed segment.
func ReadHead(dir string) (h Head, ok bool, err error) {
	li, err := readListing(filepath.Join(dir, installFile))
	if err == nil { // the next start finishes it
		last := li.Segments[len(li.Segments)-1]
		return Head{Number: last.Last, From: last.From, Point: li.Point,
			Dir: filepath.Join(dir, segmentsDir, last.Name()), Installed: true}, true, nil
	}
	if !errors.Is(err, os.ErrNotExist) {
		return Head{}, false, err
	}
	f, err := scan(filepath.Join(dir, segmentsDir))
	if err != nil || len(f.sealed) == 0 {
		return Head{}, false, err
	}
	h = *headOf(f.sealed[len(f.sealed)-1])
	li, err = readListing(filepath.Join(dir, installedFile))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return Head{}, false, err
	}
	h.Installed = li.endsAt(&h)
	return h, true, nil
}

// errInstalling means that a stopped log cannot be read yet.
var errInstalling = errors.New("an install of segments from another node was interrupted; start the node once, which " +
	"completes it without the other nodes, and stop it again")

// ReadCheckpoint yields the chunks of the checkpoint at the head of a stopped log, or nothing if no segment is sealed.
// It only reads the folder. An interrupted install is an error.
func ReadCheckpoint(dir string) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		if _, err := os.Lstat(filepath.Join(dir, installFile)); !errors.Is(err, os.ErrNotExist) {
			yield(nil, errors.Join(errInstalling, err))
			return
		}
		f, err := scan(filepath.Join(dir, segmentsDir))
		if err != nil {
			yield(nil, err)
			return
		}
		if len(f.sealed) == 0 {
			return
		}
		l := &Log{options: Options{Dir: dir}}
		l.options.setDefaults()
		l.checkpointOf(f.sealed[len(f.sealed)-1])(yield)
	}
}

// Checkpoint yields the chunks of the checkpoint at the head, as they were passed to Rotate. An error ends the
// iteration; it wraps ErrCorrupt if the segment is damaged. A chunk is valid until the next one.
func (l *Log) Checkpoint() iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		s := l.headSegment()
		if s == nil {
			return
		}
		db, err := s.enter()
		if err != nil {
			yield(nil, err)
			return
		}
		defer s.leave()
		readChunks(db, s, yield)
	}
}

func (l *Log) headSegment() *segment {
	h := l.head.Load()
	if h == nil {
		return nil
	}
	for _, s := range l.set.segments() {
		if s.last == h.Number {
			return s
		}
	}
	return nil
}

// readChunks yields the checkpoint of a sealed segment.
func readChunks(db *badger.DB, s *segment, yield func([]byte, error) bool) {
	name := filepath.Base(s.dir)
	txn := db.NewTransactionAt(timestamp, false)
	defer txn.Discard()
	var buf []byte
	for n := range s.manifest.Load().Chunks {
		err := guarded(s.markCorrupt, func() error {
			item, err := txn.Get(key(checkpointID, topic.Offset(n)))
			if err == nil {
				buf, err = item.ValueCopy(buf)
			}
			if errors.Is(err, badger.ErrKeyNotFound) {
				err = ErrCorrupt
			}
			return err
		})
		if err != nil {
			yield(nil, fmt.Errorf("checkpoint of segment %s, chunk %d: %w", name, n, err))
			return
		}
		if !yield(buf, nil) {
			return
		}
	}
}

// RestorePartition sets the first and the next offset of a partition from a checkpoint. Call it for all partitions of
// the checkpoint after Open, before the first Append. It returns ErrCorrupt if the segments have records after next. It
// does not check for missing records, because they may be trimmed during the replay of the raft log; call CheckCoverage
// after that.
func (l *Log) RestorePartition(id topic.PartitionID, low, next topic.Offset) error {
	var end topic.Offset
	for _, s := range l.set.segments() {
		if e, ok := s.extent(id); ok {
			end = e.Next
		}
	}
	if end > next {
		return fmt.Errorf("partition %d: %w: the checkpoint ends at offset %d, but the segments end at %d: they do not "+
			"belong together", id, ErrCorrupt, next, end)
	}
	l.parts.Store(id, &part{id: id, low: low, end: next, stored: next})
	return nil
}

// CheckCoverage checks that the records low to next-1 of a partition are in a segment or in memory. If some are
// missing, the error names them and wraps ErrCorrupt.
func (l *Log) CheckCoverage(id topic.PartitionID, low, next topic.Offset) error {
	var tail plan.Span
	if p := l.part(id); p != nil {
		tail = p.inMemory() // read before the segments: batches that leave memory in the meantime are in a segment
	}
	var spans []plan.Span
	var names []string
	for _, s := range l.set.segments() {
		if e, ok := s.extent(id); ok {
			spans, names = append(spans, plan.Span{Base: int64(e.Base), Next: int64(e.Next)}),
				append(names, filepath.Base(s.dir))
		}
	}
	gap, before, missing := plan.MissingRange(int64(low), int64(next), spans, tail)
	switch {
	case !missing:
		return nil
	case before >= 0:
		return fmt.Errorf("partition %d: %w: records %d to %d are in no segment; the next are in %s", id, ErrCorrupt,
			gap.Base, gap.Next-1, names[before])
	}
	return fmt.Errorf("partition %d: %w: records %d to %d are in no segment", id, ErrCorrupt, gap.Base, gap.Next-1)
}

// inMemory returns the range of the records in the tail.
func (p *part) inMemory() plan.Span {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.tail) == 0 {
		return plan.Span{}
	}
	return plan.Span{Base: int64(p.tail[0].Base), Next: int64(p.end)}
}
