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

// Extents are those of a sealed segment, ordered by partition. They never change. The zero value has none.
type Extents struct {
	list []Extent
	file *extentsFile // that list is mapped from; nil = it is on the heap
}

// extentsFile is a file without a name. It is unmapped, and so deleted, once nothing refers to it.
type extentsFile struct {
	key *[16]byte // hides the times of an encrypted segment; nil = they are plain. Offsets are visible in Badger anyway.
}

// NewExtents takes over a list that is ordered by partition.
func NewExtents(list ...Extent) Extents { return Extents{list: list} }

// Len returns their number.
func (x Extents) Len() int { return len(x.list) }

func (x Extents) at(i int) Extent {
	e := x.list[i]
	if x.file != nil {
		x.file.mask(&e)
		runtime.KeepAlive(x.file)
	}
	return e
}

// Find returns the extent of a partition.
func (x Extents) Find(id topic.PartitionID) (e Extent, ok bool) {
	defer runtime.KeepAlive(x.file)
	if len(x.list) == 0 || id < x.list[0].Partition {
		return e, false
	}
	i := int(min(id-x.list[0].Partition, topic.PartitionID(len(x.list)-1))) // right if no partition before it is missing
	if x.list[i].Partition > id {
		i = sort.Search(i, func(i int) bool { return x.list[i].Partition >= id })
	}
	if x.list[i].Partition != id {
		return e, false
	}
	return x.at(i), true
}

// All yields them in order.
func (x Extents) All() iter.Seq[Extent] {
	return func(yield func(Extent) bool) {
		for i := 0; i < len(x.list) && yield(x.at(i)); i++ {
		}
	}
}

// Of yields those of some partitions, which must be in order. It walks the shorter of the two lists.
func (x Extents) Of(ids []topic.PartitionID) iter.Seq[Extent] {
	return func(yield func(Extent) bool) {
		if len(ids) > x.Len() {
			for e := range x.All() {
				if _, ok := slices.BinarySearch(ids, e.Partition); ok && !yield(e) {
					return
				}
			}
			return
		}
		for _, id := range ids {
			if e, ok := x.Find(id); ok && !yield(e) {
				return
			}
		}
	}
}

func (x Extents) contains(match func(Extent) bool) bool {
	for e := range x.All() {
		if match(e) {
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
// can take back. Each start makes them anew from the files SEALED, so they need no care in a crash.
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

// keep counts or moves the extents of a summary that nobody else uses yet. Lists below a page stay on the heap.
func (s *extentStore) keep(m *Summary) {
	const pageBytes = 4096
	list := m.Extents.list
	bytes := int64(len(list) * extentBytes)
	if bytes > max(s.room.Load(), pageBytes) {
		x, err := s.moved(list, m.cipher != nil)
		if err == nil {
			m.Extents = x
			return
		}
		s.warned.Do(func() { s.log.Warn("the index of segments takes more memory than it should", "error", err) })
	}
	m.Extents.list = slices.Clone(list) // without spare capacity
	room := s.room
	room.Add(-bytes)
	runtime.AddCleanup(m, func(bytes int64) { room.Add(bytes) }, bytes)
}

// moved copies extents into a file.
func (s *extentStore) moved(list []Extent, encrypted bool) (Extents, error) {
	if err := roomFor(s.dir, s.spare+uint64(len(list)*extentBytes)); err != nil {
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
