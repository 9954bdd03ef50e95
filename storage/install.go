package storage

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"time"

	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/storage/plan"
	"github.com/waxwing-mq/waxwing/topic"
)

// An install replaces the segments of the log by those of another node, atomically. It is committed by writing the file
// INSTALL, which is a listing. From then on the log consists of exactly the listed segments, and after a crash the next
// start completes the install. Once all folders are in place, the file is renamed to INSTALLED. It then records that
// the newest sealed segment was installed, until there is a newer one.
const (
	installFile   = "INSTALL"
	installedFile = "INSTALLED"

	// installTimeout is how long an install waits for the loops of the log to pause.
	installTimeout = time.Minute
)

// ErrSegmentMissing means that a segment was not received, or was deleted again.
var ErrSegmentMissing = errors.New("a segment is not here yet")

// PartitionRange has the first and the next offset of a partition.
type PartitionRange struct {
	Partition topic.PartitionID
	Low, Next topic.Offset
}

// Install replaces the content of the log by the segments of a listing. Segments that the log already has are kept,
// received ones are added, and everything else is deleted, including the active segment and queued batches.
// MissingSegments must return none for the listing, and the listing must be ahead of everything that was appended.
// state reads the checkpoint and returns the ranges of the partitions; nothing is changed before it has returned. Call
// Install from the goroutine that appends, while Run is running.
//
// After an error that wraps ErrFailed, the process must end. After any other error, the log is unchanged.
func (l *Log) Install(li *Listing, state func(chunks iter.Seq2[[]byte, error]) ([]PartitionRange, error)) error {
	l.repairs.swapping.Lock() // a repair must not replace segments that the listing names
	defer l.repairs.swapping.Unlock()
	in := &installing{log: l, listing: *li, pin: l.Pin()} // nor must a merge
	defer in.pin.Release()
	err := in.prepare(state)
	if err == nil {
		err = l.whilePaused(in.run)
	}
	if err != nil {
		return fmt.Errorf("install segments up to entry %d: %w", li.Point.Index, err)
	}
	return nil
}

// installing is one install.
type installing struct {
	log     *Log
	listing Listing
	list    []*segment // all segments of the listing, in order
	fetched []*segment // those that were received from another node
	places  []PartitionRange
	pin     *Pin
}

// prepare finds all segments, reads the checkpoint, and checks that no records are missing. It changes nothing.
func (in *installing) prepare(state func(chunks iter.Seq2[[]byte, error]) ([]PartitionRange, error)) error {
	l := in.log
	wanted := in.listing
	in.listing.Segments = nil
	for _, g := range l.match(&wanted) {
		if g.own != nil {
			in.keep(g.own)
			continue
		}
		m, err := received(filepath.Join(l.options.Dir, installDir), &g.listed[0])
		if err != nil {
			return err
		}
		if m == nil {
			return fmt.Errorf("segment %s: %w", g.listed[0].Name(), ErrSegmentMissing)
		}
		in.moveIn(g.listed[0], m)
	}
	if err := in.checkpoint(state); err != nil {
		return err
	}
	return in.covered()
}

// keep adds segments that the log already has.
func (in *installing) keep(own []*segment) {
	for _, s := range own {
		in.listing.Segments = append(in.listing.Segments, listed(s, s.manifest.Load()))
	}
	in.list = append(in.list, own...)
}

// moveIn adds a received segment.
func (in *installing) moveIn(e ListedSegment, m *Manifest) {
	l := in.log
	s := newSealed(filepath.Join(l.options.Dir, segmentsDir, e.Name()), e.id(), m)
	s.blocked = true // readers wait until its folder is in place
	s.open = l.opener(s, m, func(error) { s.markCorrupt() })
	e.Fetched = true
	in.listing.Segments = append(in.listing.Segments, e)
	in.list, in.fetched = append(in.list, s), append(in.fetched, s)
}

// checkpoint reads the checkpoint of the last segment.
func (in *installing) checkpoint(state func(chunks iter.Seq2[[]byte, error]) ([]PartitionRange, error)) (err error) {
	last := in.list[len(in.list)-1]
	m, dir := last.manifest.Load(), last.dir
	if last.blocked {
		dir = filepath.Join(in.log.options.Dir, installDir, last.name())
	}
	s := newSealed(dir, last.segmentID, m)
	corrupt := false
	db, err := in.log.opener(s, m, func(error) { corrupt = true })()
	if err != nil {
		return err
	}
	in.places, err = state(func(yield func([]byte, error) bool) { readChunks(db, s, yield) })
	if !corrupt && !s.isCorrupt() { // otherwise Badger would hang in Close
		_ = db.Close()
	}
	return err
}

// covered checks that the segments have all records of the partitions in the checkpoint.
func (in *installing) covered() error {
	for _, p := range in.places {
		var spans []plan.Span
		for _, s := range in.list {
			if e, ok := s.extent(p.Partition); ok {
				spans = append(spans, plan.Span{Base: int64(e.Base), Next: int64(e.Next)})
			}
		}
		if gap, _, missing := plan.MissingRange(int64(p.Low), int64(p.Next), spans, plan.Span{}); missing {
			return fmt.Errorf("partition %d: %w: records %d to %d are in no segment", p.Partition, ErrCorrupt,
				gap.Base, gap.Next-1)
		}
	}
	return nil
}

// run commits the install and completes it. The loops of Run are paused.
func (in *installing) run() error {
	l := in.log
	in.pin.Release()
	l.compactor.mu.Lock()
	defer l.compactor.mu.Unlock()
	if err := failpoint.Step("install.commit", func() error { return in.commit() }); err != nil {
		return err
	}
	l.queue.empty()
	errs, left := []error{l.next.close()}, map[string]bool{}
	for len(l.sealing) > 0 {
		(<-l.sealing).builder.releaseSpace()
	}
	l.active.releaseSpace()
	old := l.set.segments()
	l.set.change(func([]*segment) []*segment { return append([]*segment(nil), in.list...) })
	for _, s := range l.left {
		if left[s.name()] = !in.takes(s.name()); !left[s.name()] {
			errs = append(errs, s.close())
		}
	}
	for _, s := range old {
		switch {
		case contains(in.list, s):
		case s.manifest.Load() != nil && s.first <= l.pins.last() && !in.takes(s.name()):
			left[s.name()] = true // it is pinned
			l.left = append(l.left, s)
		default:
			errs = append(errs, s.close())
		}
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	if err := finishInstall(l.options.Dir, &in.listing, left); err != nil {
		return err
	}
	for _, s := range in.fetched {
		l.checkedNow(s)
		s.admitReaders(nil)
	}
	return in.resume()
}

// takes reports whether a received segment has this name.
func (in *installing) takes(name string) bool {
	for _, s := range in.fetched {
		if s.name() == name {
			return true
		}
	}
	return false
}

// commit writes INSTALL atomically.
func (in *installing) commit() error {
	dir := in.log.options.Dir
	for _, s := range in.fetched { // the segments in INSTALL must survive a power failure
		if err := errors.Join(durable.SyncDir(filepath.Join(dir, installDir, s.name())),
			durable.SyncDir(filepath.Join(dir, installDir))); err != nil {
			return err
		}
	}
	return durable.ReplaceFile(filepath.Join(dir, installFile), in.listing.Append(nil))
}

// resume starts a new active segment after the installed ones, and moves the partitions to their new ranges.
func (in *installing) resume() error {
	l := in.log
	h := headOf(in.list[len(in.list)-1])
	h.Installed = true
	l.head.Store(h)
	if err := l.beginActive(); err != nil {
		return err
	}
	l.cache.empty()
	placed := map[topic.PartitionID]bool{}
	for _, p := range in.places {
		placed[p.Partition] = true
		for _, w := range l.partOrNew(p.Partition).place(p) {
			w.Wake()
		}
	}
	l.parts.Range(func(id, p any) bool {
		if !placed[id.(topic.PartitionID)] && p != any(&l.gone) {
			l.DropPartition(id.(topic.PartitionID))
		}
		return true
	})
	l.saveScrub()
	l.repairs.setMissing(nil) // covered has found no missing records
	l.sealed.tell()
	l.compactor.wake()
	l.options.Logger.Info("segments installed", "index", h.Point.Index, "segments", len(in.list), "received",
		len(in.fetched))
	return l.look()
}

// place sets the range of a partition, removes its batches from memory, and returns the waiters to wake.
func (p *part) place(at PartitionRange) []*Waiter {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.low, p.end, p.stored, p.tail = at.Low, at.Next, at.Next, nil
	return p.takeWaitersLocked()
}

// finishInstall moves and deletes folders according to INSTALL. It can be repeated. The segments to delete must be
// closed, except those in left: they are pinned and only lose SEALED.
func finishInstall(root string, li *Listing, left map[string]bool) error {
	if err := failpoint.Step("install.clear", func() error { return clearOld(root, li, left) }); err != nil {
		return err
	}
	if err := failpoint.Step("install.move", func() error { return moveIn(root, li) }); err != nil {
		return err
	}
	return failpoint.Step("install.done", func() error {
		return errors.Join(os.Rename(filepath.Join(root, installFile), filepath.Join(root, installedFile)),
			durable.SyncDir(root), os.RemoveAll(filepath.Join(root, installDir)))
	})
}

// clearOld deletes all segments that are not listed, and folders with the name of a received segment that is yet to be
// moved.
func clearOld(root string, li *Listing, left map[string]bool) error {
	keep := map[string]bool{}
	for i := range li.Segments {
		e := &li.Segments[i]
		_, err := os.Lstat(filepath.Join(root, installDir, e.Name()))
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
		keep[e.Name()] = !e.Fetched || err != nil
	}
	dir := filepath.Join(root, segmentsDir)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if keep[e.Name()] {
			continue
		}
		drop := remove
		if left[e.Name()] {
			drop = unseal
		}
		if err := drop(filepath.Join(dir, e.Name())); err != nil {
			return err
		}
	}
	return nil
}

// moveIn moves the received segments to the folder of segments.
func moveIn(root string, li *Listing) error {
	for i := range li.Segments {
		e := &li.Segments[i]
		if !e.Fetched {
			continue
		}
		err := os.Rename(filepath.Join(root, installDir, e.Name()), filepath.Join(root, segmentsDir, e.Name()))
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	dir := filepath.Join(root, segmentsDir)
	for i := range li.Segments {
		if _, err := os.Lstat(filepath.Join(dir, li.Segments[i].Name(), manifestFile)); err != nil {
			return fmt.Errorf("%w: segment %s should be installed: %w", ErrCorrupt, li.Segments[i].Name(), err)
		}
	}
	if err := durable.SyncDir(filepath.Join(root, installDir)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return durable.SyncDir(dir)
}

// loadInstall completes an interrupted install, and returns the listing of the last install, or nil if there was none.
func (l *Log) loadInstall() (*Listing, error) {
	li, err := readListing(filepath.Join(l.options.Dir, installFile))
	if err == nil {
		l.options.Logger.Info("an install of segments that was interrupted is completed", "index", li.Point.Index,
			"segments", len(li.Segments))
		err = finishInstall(l.options.Dir, li, nil)
	}
	if errors.Is(err, os.ErrNotExist) {
		li, err = readListing(filepath.Join(l.options.Dir, installedFile))
	}
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	return li, err
}

func readListing(name string) (*Listing, error) {
	text, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}
	li, err := ParseListing(text)
	if err != nil {
		return nil, fmt.Errorf("file %s: %w", name, err)
	}
	return li, nil
}

// swap is a function to run while the loops of Run are paused.
type swap struct {
	do   func() error
	done chan error // cap 1
}

// whilePaused runs do while the loops of Run are paused. If do returns an error, the log has failed.
func (l *Log) whilePaused(do func() error) error {
	s := &swap{do, make(chan error, 1)}
	patience, cancel := context.WithTimeout(context.Background(), installTimeout)
	defer cancel()
	select {
	case l.swaps <- s:
		return <-s.done
	case <-patience.Done():
		return errors.New("the log is not running")
	}
}
