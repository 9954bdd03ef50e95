package storage

import (
	"cmp"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/dgraph-io/badger/v4"
)

// Defaults of Options. An open segment needs 4 file descriptors, 8 goroutines and 0.1 MiB. The kernel needs 2 MiB of
// page tables for each GiB of it that was read.
const (
	OpenSegmentsDefault = 256
	MappedBytesDefault  = 32 << 30
)

// openSegments opens sealed segments, and closes those that were not read for the longest time. Many goroutines may use
// it.
type openSegments struct {
	options *Options
	clock   atomic.Int64 // counts reads, to order the segments by their last use

	mu   sync.Mutex
	list []*segment // Guarded by mu. The segments that may be open.
}

// makeReadable lets readers open a sealed segment.
func (o *openSegments) makeReadable(s *segment, summary *Summary) {
	s.open = o.opener(s, summary, func(error) { s.markCorrupt() })
	s.opens = o
}

// add registers a sealed segment that was just opened, and closes the least recently used ones beyond the limits.
// Segments that have readers stay open at least until the next call.
func (o *openSegments) add(s *segment) {
	s.used.Store(o.clock.Add(1))
	o.mu.Lock()
	defer o.mu.Unlock()

	// Readers keep changing the times of use, so the sort works on a copy of them.
	type use struct {
		*segment
		at int64
	}

	uses := []use{{s, s.used.Load()}}
	for _, other := range o.list {
		if other != s {
			uses = append(uses, use{other, other.used.Load()})
		}
	}

	// The new segment stays first. The others follow, most recently used first.
	slices.SortFunc(uses[1:], func(a, b use) int { return cmp.Compare(b.at, a.at) })

	o.list = make([]*segment, 0, len(uses))
	mapped := int64(0)
	for _, u := range uses {
		if !u.isOpen() {
			continue
		}

		mapped += u.summary.Load().diskBytes()
		fits := len(o.list) < o.options.OpenSegments && mapped <= o.options.MappedBytes
		if !fits && u.segment != s {
			if closed := u.closeIdle(); closed {
				continue
			}
		}
		o.list = append(o.list, u.segment)
	}
}

// fitting returns how many of the first inputs of a merge can be open together; two always can. A merge visits all
// inputs for each partition, so it would reopen a segment for each extent if they did not stay open. Half of each limit
// is left to readers.
func (o *openSegments) fitting(inputs []*segment) int {
	mapped := int64(0)
	for i, s := range inputs {
		mapped += s.summary.Load().diskBytes()
		if i >= 2 && (i >= o.options.OpenSegments/2 || mapped > o.options.MappedBytes/2) {
			return i
		}
	}
	return len(inputs)
}

// separately opens the database of a sealed segment for one reader, and closes it after read.
func (o *openSegments) separately(shared *segment, read func(*segment, *badger.DB) error) error {
	summary := shared.summary.Load()
	s := newSealed(shared.dir, summary)
	o.makeReadable(s, summary)

	// Badger logs an error and leaks goroutines if its files vanish while it opens them. Later, that does no harm.
	if err := shared.keepFiles(); err != nil {
		return err
	}
	db, err := s.acquire()
	shared.release()
	if err != nil {
		return err
	}
	defer s.closeIdle()
	defer s.release()
	return read(s, db)
}

// opener returns a function that checks the small files of a sealed segment and opens it for reading. onError is called
// with everything that Badger logs as an error.
func (o *openSegments) opener(s *segment, summary *Summary, onError func(error)) func() (*badger.DB, error) {
	return func() (*badger.DB, error) {
		if err := checkFiles(s.dir, summary); err != nil {
			return nil, err
		}

		log := badgerLog{o.options.Logger.With("segment", filepath.Base(s.dir)), onError}
		options := segmentOptions(s.dir, o.options.SegmentBytes, log)
		options.ReadOnly = true
		db, err := openSealed(options)
		if err != nil {
			return nil, err
		}

		if err := s.disableReadAhead(summary); err != nil {
			o.options.Logger.Warn("read-ahead could not be turned off for a segment; it stays readable, but reads may be "+
				"slower; no action is needed",
				"segment", filepath.Base(s.dir), "error", err)
		}
		return db, nil
	}
}
