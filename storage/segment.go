package storage

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/dgraph-io/badger/v4"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/keyring"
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
	opens       *openSegments              // limits the open segments; set when the segment is sealed
	buildCipher *keyring.Cipher            // the cipher until the segment is sealed; nil without encryption
	summary     atomic.Pointer[Summary]    // nil until the segment is sealed
	used        atomic.Int64               // when it was last acquired, by openSegments.clock
	bytesRead   atomic.Int64               // bytes read since the whole segment was last read ahead
	mergeFailed atomic.Bool                // a merge of it has failed; not merged until the next start
	expiresMs   atomic.Int64               // Contents.ExpiresMs, until it is sealed
	damaged     atomic.Bool                // a read found a bad block, so Badger would hang in Close
	finding     finding                    // Guarded by Scrubber.mu.

	mu      sync.Mutex
	free    *sync.Cond                    // signals that users is 0 or blocked is false
	extents map[topic.PartitionID]*Extent // Guarded by mu. nil once the segment is sealed.
	table   batch.Publishers              // Guarded by mu. The publishers, until the summary has them.
	db      *badger.DB                    // Guarded by mu. nil = closed.
	users   int                           // Guarded by mu. Number of readers.
	blocked bool                          // Guarded by mu. New readers must wait, because db is being replaced.
	gone    bool                          // Guarded by mu. The segment was deleted, or the log is closed.
}

func newSegment(dir string, d folder) *segment {
	s := &segment{folder: d, dir: dir}
	s.free = sync.NewCond(&s.mu)
	return s
}

// name returns the name of the segment, which is the same on all replicas.
func (s *segment) name() string { return s.String() }

// newSealed returns a sealed segment.
func newSealed(dir string, summary *Summary) *segment {
	s := newSegment(dir, folder{ID: summary.ID})
	s.summary.Store(summary)
	return s
}

// publishers returns the table that restores short batches. It grows while the segment is active, so get it after the
// extent that is to be read.
func (s *segment) publishers() batch.Publishers {
	s.mu.Lock()
	defer s.mu.Unlock()
	if summary := s.summary.Load(); summary != nil {
		return summary.Publishers
	}
	return s.table
}

// extent returns the records of a partition in the segment.
func (s *segment) extent(id topic.PartitionID) (Extent, bool) {
	if s.summary.Load() == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		if e := s.extents[id]; e != nil {
			return *e, true
		}
	}

	// Load the summary again: the segment may have been sealed, and its map cleared, since the first check.
	if summary := s.summary.Load(); summary != nil {
		return summary.Extents.Find(id)
	}
	return Extent{}, false
}

// each calls yield for every extent. In a sealed segment they are ordered by partition.
func (s *segment) each(yield func(Extent)) {
	if summary := s.summary.Load(); summary != nil {
		for e := range summary.Extents.All() {
			yield(e)
		}
		return
	}

	// Copy the extents, so that yield runs without the lock.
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

// acquire returns the database for a reader, and opens it if necessary. The caller must call release.
func (s *segment) acquire() (*badger.DB, error) {
	db, opened, err := s.addUser()
	switch {
	case err != nil || s.summary.Load() == nil: // only sealed segments count towards the limits
	case opened:
		s.opens.add(s)
	default:
		s.used.Store(s.opens.clock.Add(1))
	}
	return db, err
}

// addUser counts a reader, and reports whether it had to open the database.
func (s *segment) addUser() (_ *badger.DB, opened bool, _ error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if err := s.awaitAdmissionLocked(); err != nil {
		return nil, false, err
	}

	if s.db == nil {
		db, err := s.open()
		if err != nil {
			s.damaged.Store(false) // no database is open
			return nil, false, fmt.Errorf("open segment %s: %w", filepath.Base(s.dir), err)
		}
		s.db, opened = db, true
	}

	s.users++
	return s.db, opened, nil
}

// keepFiles counts a user that does not need the database, so that the segment is not deleted until release.
func (s *segment) keepFiles() error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if err := s.awaitAdmissionLocked(); err != nil {
		return err
	}
	s.users++
	return nil
}

// awaitAdmissionLocked waits until the segment accepts users, or returns errGone.
func (s *segment) awaitAdmissionLocked() error {
	for s.blocked {
		s.free.Wait()
	}
	if s.gone {
		return errGone
	}
	return nil
}

// release ends a use that began with acquire or keepFiles.
func (s *segment) release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.users--
	if s.users == 0 {
		s.free.Broadcast()
	}
}

// view runs read in a guarded transaction. The caller has db from acquire.
func (s *segment) view(db *badger.DB, read func(*badger.Txn) error) error {
	return guarded(s.markCorrupt, func() error {
		txn := db.NewTransactionAt(timestamp, false)
		defer txn.Discard()
		return read(txn)
	})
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

	inUse := s.users > 0 || s.blocked
	if s.db == nil || inUse || s.isCorrupt() || s.summary.Load() == nil {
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
// Badger would hang in Close. It takes no lock, because Badger's logger may call it during acquire.
func (s *segment) markCorrupt() { s.damaged.Store(true) }

func (s *segment) isCorrupt() bool { return s.damaged.Load() }

// close closes the segment permanently. It waits for its readers.
func (s *segment) close() error {
	db := s.blockReaders()
	s.mu.Lock()
	s.gone = true
	s.mu.Unlock()
	s.admitReaders(nil)

	if db == nil || s.isCorrupt() {
		return nil
	}
	return dropAndClose(db)
}

// checkFiles compares the segment's files with its summary. This must happen before Badger opens them, because a
// damaged table makes it panic in a goroutine of its own, where the panic cannot be recovered.
func checkFiles(dir string, summary *Summary) error {
	for _, f := range summary.Files {
		name := filepath.Join(dir, f.Name)
		info, err := os.Stat(name)
		if err != nil {
			return asDamage(err)
		}
		if info.Size() != f.Size {
			return fmt.Errorf("%w: %s has %d bytes, but had %d when it was sealed", ErrCorrupt, f.Name, info.Size(),
				f.Size)
		}

		// A value log is too large to be read at every open, and has no checksum in the summary.
		if isValueLog(f.Name) {
			if err := checkValueLog(name); err != nil {
				return err
			}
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

// checkValueLog checks the only part of a value log that Badger interprets when it opens one: the ID of its encryption
// key, which is 0. The batches have their own checksums.
func checkValueLog(name string) error {
	f, err := os.Open(name)
	if err != nil {
		return asDamage(err)
	}
	defer f.Close()

	var id [8]byte
	if _, err := f.ReadAt(id[:], 0); err != nil {
		return asDamage(err)
	}
	if id != [8]byte{} {
		return fmt.Errorf("%w: the header of %s has changed since it was sealed", ErrCorrupt, filepath.Base(name))
	}
	return nil
}

// errUnclean is EUCLEAN, with which Linux reports a damaged file system.
const errUnclean = syscall.Errno(117)

// asDamage wraps an error of reading a file in ErrCorrupt if it says that the file is gone, short or unreadable. Other
// errors, such as a limit of this process or a timeout of a network disk, may be temporary, and stay as they are.
func asDamage(err error) error {
	for _, damage := range []error{os.ErrNotExist, io.EOF, io.ErrUnexpectedEOF, syscall.EIO, syscall.EBADMSG, errUnclean,
		syscall.EISDIR, syscall.ENOTDIR} {
		if errors.Is(err, damage) {
			return fmt.Errorf("%w: %w", ErrCorrupt, err)
		}
	}
	return err
}
