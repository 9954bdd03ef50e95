package producerstate

import (
	"encoding/binary"
	"hash/maphash"
	"iter"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
)

// keyBuckets is the size of the index. At the highest limit, a lookup compares about ten keys.
const keyBuckets = 1 << 18

// keySet has the remembered idempotency keys, in the order of their first use.
//
// It is a queue of pages with a chained hash index. Each key is preceded by a varint with the distance to the previous
// key of its bucket. Keys expire in order, so a chain simply ends at the first expired position, and nothing is ever
// deleted from the index. Its size is fixed, so it never pauses the state machine to grow.
type keySet struct {
	keyQueue
	buckets  []keyPosition // the newest key of each bucket; nil while the set is empty
	seed     maphash.Seed
	batches  *apply.Counter // by idempotencyID.owner
	newestMs int64
	scratch  idempotencyKey
}

// keyPosition is the number of a page times pageBytes, plus the offset of a key in the page. Page 0 does not exist.
type keyPosition uint64

// keyQueue has the keys from the position oldest on, which is in the first page.
type keyQueue struct {
	pages  []keyPage
	oldest keyPosition
}

func newKeySet() *keySet {
	return &keySet{oldest: pageBytes, seed: maphash.MakeSeed(), batches: apply.NewCounter()}
}

func (s *keySet) isEmpty() bool { return len(s.pages) == 0 }

func (s *keySet) bucket(id idempotencyID) *keyPosition {
	return &s.buckets[maphash.Comparable(s.seed, id)%keyBuckets]
}

// find returns a remembered key, or nil. The result is valid until the next call of a method.
func (s *keySet) find(id idempotencyID) *idempotencyKey {
	if s.isEmpty() {
		return nil
	}

	for at := *s.bucket(id); at >= s.oldest; {
		page := &s.pages[at/pageBytes-s.oldest/pageBytes]
		distance, key := cutLink(page.data[at%pageBytes:])
		if [16]byte(key) == id.key {
			page.readKey(key, &s.scratch)
			if s.scratch.id == id {
				return &s.scratch
			}
		}

		if distance == 0 {
			break
		}
		at -= distance
	}
	return nil
}

// add appends a key that is not older than any other.
func (s *keySet) add(k *idempotencyKey) {
	if s.isEmpty() {
		s.buckets = make([]keyPosition, keyBuckets)
	}
	if s.isEmpty() || s.pages[len(s.pages)-1].isFull() {
		s.pages = append(s.pages, newKeyPage(k, make([]byte, 0, pageBytes)))
	}

	last := len(s.pages) - 1
	page := &s.pages[last]
	at := (s.oldest/pageBytes+keyPosition(last))*pageBytes + keyPosition(len(page.data))

	var distance keyPosition
	newest := s.bucket(k.id)
	if *newest >= s.oldest {
		distance = at - *newest
	}
	*newest = at

	page.data = binary.AppendUvarint(page.data, uint64(distance))
	page.appendKey(k)
	s.batches.Add(k.id.owner(), len(k.offsets))
	s.newestMs = k.timeMs
}

// expire forgets the keys that were first used at or before lastMs.
func (s *keySet) expire(lastMs int64) {
	if s.isEmpty() {
		return
	}
	if s.newestMs <= lastMs {
		*s = *newKeySet()
		return
	}

	// The newest key stays, so the loop ends before the queue is empty.
	for k := &s.scratch; ; {
		page := &s.pages[0]
		_, key := cutLink(page.data[s.oldest%pageBytes:])
		rest, _ := page.readKey(key, k)
		if k.timeMs > lastMs {
			return
		}

		s.batches.Add(k.id.owner(), -len(k.offsets))
		pageStart := s.oldest - s.oldest%pageBytes
		if len(rest) > 0 {
			s.oldest = pageStart + keyPosition(len(page.data)-len(rest))
			continue
		}

		s.oldest = pageStart + pageBytes
		s.pages[0] = keyPage{}
		s.pages = s.pages[1:]
	}
}

// capture returns the current keys. Later changes of the set do not affect the result.
func (s *keySet) capture() keyQueue {
	return keyQueue{pages: slices.Clone(s.pages), oldest: s.oldest}
}

// all yields the keys, the oldest first. Each is valid until the next.
func (q *keyQueue) all() iter.Seq[*idempotencyKey] {
	return func(yield func(*idempotencyKey) bool) {
		var k idempotencyKey
		expiredBytes := q.oldest % pageBytes

		for i := range q.pages {
			page := &q.pages[i]
			for rest := page.data[expiredBytes:]; len(rest) > 0; {
				_, key := cutLink(rest)
				rest, _ = page.readKey(key, &k)
				if !yield(&k) {
					return
				}
			}
			expiredBytes = 0
		}
	}
}

// repacked yields the keys in new pages without links. Each page is valid until the next. The set's own pages depend on
// its seed and on when it was restored, but equal states must give equal checkpoints.
func (q *keyQueue) repacked() iter.Seq[*keyPage] {
	return func(yield func(*keyPage) bool) {
		var page keyPage
		for k := range q.all() {
			if page.isFull() && !yield(&page) {
				return
			}
			if page.isFull() || len(page.data) == 0 {
				page = newKeyPage(k, page.data)
			}
			page.appendKey(k)
		}

		if len(page.data) > 0 {
			yield(&page)
		}
	}
}

// cutLink splits the distance to the previous key of a bucket, or 0, from the key that follows it.
func cutLink(b []byte) (distance keyPosition, key []byte) {
	value, size := binary.Uvarint(b)
	return keyPosition(value), b[size:]
}
