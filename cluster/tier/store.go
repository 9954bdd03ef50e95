package tier

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/bucket"
)

const (
	tableReadsMax = 32  // concurrent downloads of tables
	entryBytes    = 160 // the memory that a cached table needs for each link or block
)

// Errors of a node that cannot reach the tier.
var (
	ErrNoBucket = errors.New("this node has no archive.url, which tiered topics need; set it as on the other nodes, " +
		"and restart the node")
	ErrNoMarker = errors.New("the bucket of archive.url is not the one with this cluster's old records: it lacks")
)

var errTooShort = fmt.Errorf("%w: the object is too short", storage.ErrCorrupt)

// Store reads and writes the objects in a bucket. Its methods wait for the bucket, and many goroutines may use them.
// An object that is missing or damaged gives an error that wraps storage.ErrCorrupt.
type Store struct {
	Bucket bucket.Bucket // nil = there is none
	view   func() *state.View

	downloaded, uploaded atomic.Uint64
	tableReads           chan struct{} // a semaphore for the downloads of tables

	// The cache of tables is limited by bytes, not by entries, because tables differ greatly in size.
	mu         sync.Mutex
	tables     *simplelru.LRU[[32]byte, *table] // Guarded by mu. By their SHA-256.
	tableBytes int                              // Guarded by mu. The memory that is left for the cache.
}

// NewStore returns a store that caches up to tableBytes of tables. It gets the ID of the tier from view.
func NewStore(b bucket.Bucket, view func() *state.View, tableBytes int) *Store {
	s := &Store{Bucket: b, view: view, tableReads: make(chan struct{}, tableReadsMax), tableBytes: tableBytes}
	onEvict := func(_ [32]byte, t *table) { s.tableBytes += t.memoryBytes() }
	s.tables, _ = simplelru.NewLRU(math.MaxInt, onEvict) // It fails only for a size below 1.
	return s
}

// Transferred returns the bytes that the store has downloaded and uploaded.
func (s *Store) Transferred() (down, up uint64) { return s.downloaded.Load(), s.uploaded.Load() }

// CheckMarker returns nil if the bucket has the marker of a tier, and an error that wraps ErrNoMarker if it has not.
func (s *Store) CheckMarker(ctx context.Context, id string) error {
	if s.Bucket == nil {
		return ErrNoBucket
	}

	body, err := s.Bucket.Get(ctx, MarkerName(id), 0, -1)
	if errors.Is(err, bucket.ErrNotFound) {
		return fmt.Errorf("%w %s; give every node the same bucket, including its whole tier/ directory", ErrNoMarker,
			MarkerName(id))
	} else if err != nil {
		return err
	}
	return body.Close()
}

// parts downloads adjacent parts of one object with one request, and yields their decrypted contents. If buf has room
// for all of them, they are stored there and stay valid. Otherwise each is valid only until the next. The first error
// ends the iteration.
func (s *Store) parts(ctx context.Context, id topic.PartitionID, key *tierstate.TierKey, run []entry,
	buf []byte) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		first := run[0].part
		last := run[len(run)-1].part
		name := Name(id, first.TierObject)
		aead, err := cipherFor(key, name)
		if err != nil {
			yield(nil, err)
			return
		}

		body, err := s.get(ctx, name, first.Pos, last.Pos+last.Size-first.Pos)
		if err != nil {
			yield(nil, err)
			return
		}
		defer body.Close()

		var spare []byte
		for _, e := range run {
			var b []byte
			if size := int(e.part.Size); size <= len(buf) {
				b = buf[:size:size]
				buf = buf[size:]
			} else {
				spare = slices.Grow(spare[:0], size)
				b = spare[:size]
			}

			// readPart compares the hash that the state vouches for. Decryption alone would not be enough, because a copy of the
			// cluster has the same key. The part is then decrypted in place.
			err := s.readPart(body, b, &e.part)
			if err == nil {
				b, err = aead.Open(b[:0], nil, b, nil)
				if err != nil {
					err = fmt.Errorf("%w: %w", storage.ErrCorrupt, err)
				}
			}

			if err != nil {
				yield(nil, fmt.Errorf("read %s at %d: %w", name, e.part.Pos, err))
				return
			}
			if !yield(b, nil) {
				return
			}
		}
	}
}

// get requests a range of an object. A missing object counts as damage only if the bucket has the marker. Otherwise
// this is the wrong bucket, or an unmounted folder.
func (s *Store) get(ctx context.Context, name string, pos, size int64) (io.ReadCloser, error) {
	if s.Bucket == nil {
		return nil, ErrNoBucket
	}

	body, err := s.Bucket.Get(ctx, name, pos, size)
	if errors.Is(err, bucket.ErrNotFound) {
		return nil, cmp.Or(s.CheckMarker(ctx, s.view().Tiering().ID), fmt.Errorf("%w: %w", storage.ErrCorrupt, err))
	}
	return body, err
}

// readPart fills b and checks its hash. Unlike io.ReadFull, it distinguishes an object that is too short, which is
// damage, from a broken connection.
func (s *Store) readPart(body io.Reader, b []byte, part *tierstate.ObjectRange) error {
	for rest := b; len(rest) > 0; {
		n, err := body.Read(rest)
		s.downloaded.Add(uint64(n))
		rest = rest[n:]
		if len(rest) > 0 && err == io.EOF {
			return errTooShort
		} else if len(rest) > 0 && err != nil {
			return err
		}
	}

	if sha256.Sum256(b) != part.Sum {
		return fmt.Errorf("%w: its SHA-256 differs", storage.ErrCorrupt)
	}
	return nil
}

// part downloads one part.
func (s *Store) part(ctx context.Context, id topic.PartitionID, key *tierstate.TierKey,
	p tierstate.ObjectRange) (content []byte, err error) {
	for content, err = range s.parts(ctx, id, key, []entry{{part: p}}, nil) {
		// The only iteration sets the results.
	}
	return content, err
}

// readTable downloads a table.
func (s *Store) readTable(ctx context.Context, p *topicstate.Partition, at tierstate.ObjectRange) (*table, error) {
	select {
	case s.tableReads <- struct{}{}:
		defer func() { <-s.tableReads }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}

	content, err := s.part(ctx, p.ID, &p.Tier.Key, at)
	if err != nil {
		return nil, err
	}

	return parseTable(content, at.TierObject)
}

// cachedTable is readTable through the cache. The caller must not change the result.
func (s *Store) cachedTable(ctx context.Context, p *topicstate.Partition, at tierstate.ObjectRange) (*table, error) {
	if t := s.cached(at.Sum); t != nil {
		return t, nil
	}

	t, err := s.readTable(ctx, p, at)
	if err != nil {
		return nil, err
	}

	s.cache(at.Sum, t)
	return t, nil
}

func (s *Store) cached(sum [32]byte) *table {
	s.mu.Lock()
	defer s.mu.Unlock()

	t, _ := s.tables.Get(sum)
	return t
}

func (s *Store) cache(sum [32]byte, t *table) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.tables.Contains(sum) {
		return
	}
	s.tables.Add(sum, t)
	s.tableBytes -= t.memoryBytes()

	for s.tableBytes < 0 {
		s.tables.RemoveOldest()
	}
}

func (s *Store) evict(sum [32]byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tables.Remove(sum)
}

func (t *table) memoryBytes() int { return (cap(t.links) + cap(t.blocks) + 1) * entryBytes }
