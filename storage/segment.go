package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/dgraph-io/badger/v4"

	"github.com/waxwing-mq/waxwing/topic"
)

// errGone means that a segment was deleted after it was found. The caller should search again.
var errGone = errors.New("the segment was deleted")

// segment is one database of the log, for its readers. It is active, being sealed, or sealed. A sealed segment is
// opened read-only at the first read, and closed when too many are open. It is never closed while it has readers,
// because that would unmap the memory that they read.
type segment struct {
	folder
	dir         string
	open        func() (*badger.DB, error) // opens the sealed segment
	summary     atomic.Pointer[Summary]    // nil until the segment is sealed
	used        atomic.Int64               // when it was last entered, by set.clock
	pieces      atomic.Int64               // bytes read since the whole segment was last read ahead
	mergeFailed atomic.Bool                // a merge of it has failed; not merged until the next start
	wasDamaged  atomic.Bool                // when it left the log
	fresh       atomic.Bool                // opened since the last check whether too many segments are open

	mu      sync.Mutex
	free    *sync.Cond                    // signals that users is 0 or blocked is false
	extents map[topic.PartitionID]*Extent // Guarded by mu. nil once the segment is sealed.
	db      *badger.DB                    // Guarded by mu. nil = closed.
	users   int                           // Guarded by mu. Number of readers.
	blocked bool                          // Guarded by mu. New readers must wait, because db is being replaced.
	gone    bool                          // Guarded by mu. The segment was deleted, or the log is closed.
	damaged bool                          // Guarded by mu. A read found a bad block, so Badger would hang in Close.
}

func newSegment(dir string, d folder) *segment {
	s := &segment{folder: d, dir: dir}
	s.free = sync.NewCond(&s.mu)
	return s
}

// name returns the name of the segment, which is the same on all replicas.
func (s *segment) name() string { return s.String() }

// newSealed returns a sealed segment.
func newSealed(dir string, m *Summary) *segment {
	s := newSegment(dir, folder{ID: m.ID})
	s.summary.Store(m)
	return s
}

// extent returns the records of a partition in the segment.
func (s *segment) extent(id topic.PartitionID) (Extent, bool) {
	if m := s.summary.Load(); m != nil {
		return m.extent(id)
	}
	s.mu.Lock()
	e := s.extents[id]
	if e != nil {
		defer s.mu.Unlock()
		return *e, true
	}
	s.mu.Unlock()
	if m := s.summary.Load(); m != nil { // it was sealed in the meantime
		return m.extent(id)
	}
	return Extent{}, false
}

// each calls yield for every extent. In a sealed segment they are ordered by partition.
func (s *segment) each(yield func(Extent)) {
	if m := s.summary.Load(); m != nil {
		for _, e := range m.Extents {
			yield(e)
		}
		return
	}
	s.mu.Lock()
	list := make([]Extent, 0, len(s.extents))
	for _, e := range s.extents {
		list = append(list, *e)
	}
	s.mu.Unlock()
	for _, e := range list {
		yield(e)
	}
}

// enter returns the database for a reader, and opens it if necessary. The caller must call leave.
func (s *segment) enter() (*badger.DB, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.blocked {
		s.free.Wait()
	}
	if s.gone {
		return nil, errGone
	}
	if s.db == nil {
		db, err := s.open()
		if err != nil {
			return nil, fmt.Errorf("open segment %s: %w", filepath.Base(s.dir), err)
		}
		s.db = db
		s.fresh.Store(true)
	}
	s.users++
	return s.db, nil
}

func (s *segment) leave() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.users--; s.users == 0 {
		s.free.Broadcast()
	}
}

// isOpen reports whether the database is open.
func (s *segment) isOpen() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.db != nil
}

// closeIdle closes the database if it has no readers, and reports whether it did.
func (s *segment) closeIdle() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.db == nil || s.users > 0 || s.blocked || s.damaged || s.summary.Load() == nil {
		return false
	}
	_ = s.db.Close() // read-only, so an error does not matter
	s.db = nil
	return true
}

// blockReaders waits until all readers have left. New readers wait until admitReaders is called.
func (s *segment) blockReaders() *badger.DB {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.blocked = true
	for s.users > 0 {
		s.free.Wait()
	}
	return s.db
}

// admitReaders ends blockReaders. db replaces the database; nil = closed.
func (s *segment) admitReaders(db *badger.DB) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.db, s.blocked = db, false
	s.free.Broadcast()
}

// markCorrupt records that a read found a bad block. The database then stays open until the process ends, because
// Badger would hang in Close.
func (s *segment) markCorrupt() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.damaged = true
}

func (s *segment) isCorrupt() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.damaged
}

// close closes the segment permanently. It waits for its readers.
func (s *segment) close() error {
	db := s.blockReaders()
	s.mu.Lock()
	s.gone = true
	leak := s.damaged
	s.mu.Unlock()
	s.admitReaders(nil)
	if db == nil || leak {
		return nil
	}
	return closeInTime(db)
}

// checkFiles compares the segment's files with its summary. This must happen before Badger opens them, because a
// damaged table makes it panic in a goroutine of its own, where the panic cannot be recovered.
func checkFiles(dir string, m *Summary) error {
	for _, f := range m.Files {
		name := filepath.Join(dir, f.Name)
		info, err := os.Stat(name)
		if err != nil {
			return asDamage(err)
		}
		if info.Size() != f.Size {
			return fmt.Errorf("%w: %s has %d bytes, but had %d when it was sealed", ErrCorrupt, f.Name, info.Size(),
				f.Size)
		}
		if isValueLog(f.Name) {
			continue
		}
		sum, err := fileSum(name)
		if err != nil {
			return asDamage(err)
		}
		if sum != f.Sum {
			return fmt.Errorf("%w: the CRC-32C of %s is %08x, but was %08x when it was sealed", ErrCorrupt, f.Name, sum,
				f.Sum)
		}
	}
	return nil
}

// asDamage marks an error of reading a file as damage, unless the cause is a limit or a missing permission of this
// process.
func asDamage(err error) error {
	if errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ENOMEM) ||
		errors.Is(err, os.ErrPermission) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrCorrupt, err)
}
