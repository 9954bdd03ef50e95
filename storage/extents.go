package storage

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"iter"
	"log/slog"
	"runtime"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Extents is the immutable list of a sealed segment's extents, ordered by partition. The zero value is empty.
type Extents struct {
	list []Extent
	file *extentsFile // the file that list is mapped from; nil if list is on the heap
}

// extentsFile is a file without a name. It is unmapped, and so deleted, once nothing refers to it.
type extentsFile struct {
	// key encrypts the times in the extents. It is nil unless the segment is encrypted. Offsets stay plain, because
	// Badger's keys show them anyway.
	key *[16]byte
}

// NewExtents takes over a list that is ordered by partition.
func NewExtents(list ...Extent) Extents { return Extents{list: list} }

// Len returns the number of extents.
func (e Extents) Len() int { return len(e.list) }

func (e Extents) at(i int) Extent {
	extent := e.list[i]
	if e.file != nil {
		e.file.mask(&extent)
		runtime.KeepAlive(e.file)
	}
	return extent
}

// Find returns the extent of a partition.
func (e Extents) Find(id topic.PartitionID) (extent Extent, ok bool) {
	defer runtime.KeepAlive(e.file) // otherwise the list could be unmapped during the search
	if len(e.list) == 0 || id < e.list[0].Partition {
		return extent, false
	}

	// Partition IDs are consecutive, so guess the position. If the segment lacks some earlier partitions, the guess is too
	// high, and bounds a binary search.
	i := int(min(id-e.list[0].Partition, topic.PartitionID(len(e.list)-1)))
	if e.list[i].Partition > id {
		i = sort.Search(i, func(i int) bool { return e.list[i].Partition >= id })
	}
	if e.list[i].Partition != id {
		return extent, false
	}
	return e.at(i), true
}

// All yields the extents in order.
func (e Extents) All() iter.Seq[Extent] {
	return func(yield func(Extent) bool) {
		for i := 0; i < len(e.list) && yield(e.at(i)); i++ {
		}
	}
}

// Of yields the extents of some partitions, whose IDs must be sorted. It walks the shorter of the two lists.
func (e Extents) Of(ids []topic.PartitionID) iter.Seq[Extent] {
	return func(yield func(Extent) bool) {
		if len(ids) > e.Len() {
			for extent := range e.All() {
				if _, ok := slices.BinarySearch(ids, extent.Partition); ok && !yield(extent) {
					return
				}
			}
			return
		}

		for _, id := range ids {
			if extent, ok := e.Find(id); ok && !yield(extent) {
				return
			}
		}
	}
}

func (e Extents) contains(match func(Extent) bool) bool {
	for extent := range e.All() {
		if match(extent) {
			return true
		}
	}
	return false
}

// mask encrypts or decrypts the times of an extent. The key is used for one list only, so no pad is used twice.
func (f *extentsFile) mask(e *Extent) {
	if f.key == nil {
		return
	}

	var seed [24]byte
	copy(seed[:], f.key[:])
	binary.LittleEndian.PutUint64(seed[16:], uint64(e.Partition))
	pad := sha256.Sum256(seed[:])
	for i, ms := range [...]*int64{&e.FirstMs, &e.LastMs, &e.MaxMs, &e.AheadMs} {
		*ms ^= int64(binary.LittleEndian.Uint64(pad[8*i:]))
	}
}

// IndexBytesDefault is the default of Options.IndexBytes.
const IndexBytesDefault = 128 << 20

const extentBytes = int(unsafe.Sizeof(Extent{}))

// extentStore keeps the extents of a log within a limit of memory. The rest is in mapped files, whose pages the kernel
// can reclaim. Each start rebuilds these from the files SEALED, so a crash cannot harm them.
type extentStore struct {
	dir    string
	spare  uint64 // bytes that the files leave free on the disk, for a start and for sealing
	log    *slog.Logger
	room   *atomic.Int64 // bytes that the heap may still take
	warned sync.Once
}

func newExtentStore(o *Options) *extentStore {
	s := &extentStore{dir: o.Dir, spare: GuardMin(o.SegmentBytes), log: o.Logger, room: new(atomic.Int64)}
	s.room.Store(o.IndexBytes)
	return s
}

// keep charges the extents of a summary to the limit of memory, or moves them to a mapped file if they do not fit.
// Lists smaller than a page stay on the heap. No other goroutine may use the summary yet.
func (s *extentStore) keep(summary *Summary) {
	const pageBytes = 4096
	list := summary.Extents.list
	bytes := int64(len(list) * extentBytes)
	if bytes > max(s.room.Load(), pageBytes) {
		x, err := s.copyToFile(list, summary.cipher != nil)
		if err == nil {
			summary.Extents = x
			return
		}
		s.warned.Do(func() {
			s.log.Warn(
				"the index of segments could not be moved to a file, so the node uses more memory; check the disk", "error", err)
		})
	}

	summary.Extents.list = slices.Clone(list) // without spare capacity

	// The bytes count until the garbage collector frees the summary.
	room := s.room
	room.Add(-bytes)
	runtime.AddCleanup(summary, func(bytes int64) { room.Add(bytes) }, bytes)
}

// copyToFile copies extents into a mapped file.
func (s *extentStore) copyToFile(list []Extent, encrypted bool) (Extents, error) {
	if err := RoomFor(s.dir, s.spare+uint64(len(list)*extentBytes)); err != nil {
		return Extents{}, err
	}

	f := new(extentsFile)
	if encrypted {
		f.key, list = new([16]byte), slices.Clone(list)
		rand.Read(f.key[:])
		for i := range list {
			f.mask(&list[i])
		}
	}

	mapped, unmap, err := mapCopy(s.dir, unsafe.Slice((*byte)(unsafe.Pointer(&list[0])), len(list)*extentBytes))
	if err != nil {
		return Extents{}, err
	}

	runtime.AddCleanup(f, func(unmap func()) { unmap() }, unmap)
	return Extents{unsafe.Slice((*Extent)(unsafe.Pointer(&mapped[0])), len(list)), f}, nil
}
