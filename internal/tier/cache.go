package tier

import (
	"cmp"
	"container/list"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

const (
	chunkBytesMin = blockBytes + 1<<10 // a block with its encryption
	chunkBytesMax = 16 * chunkBytesMin
	chunkOverhead = 16 << 10 // is charged for each, which bounds their number
	aheadMax      = 4        // chunks after the one that a sequential reader is in
	downloadsMax  = 64

	downloadTimeout = time.Minute
	holdFor         = 5 * time.Second // a chunk waits so long for its next read; then it may make room
	retryAfter      = time.Second     // a failed download
	roomPause       = 25 * time.Millisecond
	roomPauseEach   = 20 * time.Microsecond // more for each read of the identity that had to wait the last time
)

// chunk is what one request downloads: adjacent blocks. It is found by its offsets, so a read needs no table,
// and does not mind if the links change.
type chunk struct {
	id    topic.PartitionID
	first topic.Offset // that was asked for
	want  int          // bytes; it doubles along a sequential read

	// Guarded by cache.mu.
	base, next topic.Offset // until it is planned, it has one offset
	planned    bool
	ahead      int      // chunks to download after it, once it is planned
	bytes      int      // as counted in cache.used
	owner      *account // who has asked for it; nil = it has been read, or was not in time
	pending    *Pending // nil = it is downloaded
	damage     error
	blocks     []block
	in         *list.List // cache.begun, cache.finished or nil
	element    *list.Element
	hold       *time.Timer
}

type block struct {
	next    topic.Offset
	batches []byte
}

// account is what an identity takes of the cache.
type account struct {
	name      string
	bytes     int // of chunks that nobody has read yet
	downloads int

	crowded          *Pending // for its reads that find no room
	refused, waiting int      // such reads, before crowded and with it
}

// cache downloads chunks and keeps them, within a limit. A download reserves its memory first, and keeps it until the
// first read, so that every download lets a reader advance however many there are.
type cache struct {
	store  *Store
	limit  int
	report func(error) // is told how each download ends

	ctx     context.Context // of all downloads, which outlast the requests that began them
	stop    context.CancelFunc
	running sync.WaitGroup

	mu sync.Mutex
	// Guarded by mu.
	chunks          map[topic.PartitionID][]*chunk
	accounts        map[string]*account // with bytes, downloads or waiting reads
	begun, finished list.List           // chunks that may make room, the one that was read longest ago first
	used, unread    int                 // bytes of all chunks, and of those with an owner
	finishedBytes   int
	downloads       int
}

func newCache(store *Store, limit int, report func(error)) *cache {
	c := &cache{store: store, limit: limit, report: report, chunks: map[topic.PartitionID][]*chunk{},
		accounts: map[string]*account{}}
	c.ctx, c.stop = context.WithCancel(context.Background())
	return c
}

// close ends the downloads. It leaves those behind that hang in a system call, as on a dead mount.
func (c *cache) close() {
	c.mu.Lock()
	c.stop()
	c.mu.Unlock()
	ended := make(chan struct{})
	go func() { c.running.Wait(); close(ended) }()
	tick.Await(ended, 2*time.Second)
}

// read is storage.Log.Read for an offset in the tier of a partition. by is the identity that pays for a download. It
// ends before the next range that was given up, even if it has these records from an earlier download.
func (c *cache) read(by string, p *state.Partition, from topic.Offset, most int, dst []byte) ([]byte, topic.Offset,
	error) {
	blocks, k, err := c.take(by, p, from)
	if err != nil {
		return dst, from, err
	}

	start, next := len(dst), from
	lost := p.Tier.NextLost(from).From
	for _, b := range blocks {
		for rest := b.batches; len(rest) > 0 && b.next > from; {
			base, count, size, err := batch.Peek(rest)
			if err != nil {
				return dst[:start], from, fmt.Errorf("%w: %w", storage.ErrCorrupt, err)
			} else if base >= lost || len(dst) > start && len(dst)-start+size > most {
				return dst, next, nil
			}

			if end := base + topic.Offset(count); end > from {
				dst = append(dst, rest[:size]...)
				next = min(end, lost)
			}
			rest = rest[size:]
		}
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	c.releaseLocked(k, &c.finished)
	c.readAheadLocked(by, p, k, 1)
	return dst, next, nil
}

// take returns the blocks of the chunk that has an offset, or starts its download.
func (c *cache) take(by string, p *state.Partition, from topic.Offset) ([]block, *chunk, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	k := c.findLocked(p.ID, from)
	switch {
	case c.ctx.Err() != nil:
		return nil, nil, pendingFor(retryAfter, storage.ErrClosed)
	case k == nil:
		a := c.accountLocked(by)
		if k = c.startLocked(a, p, from, chunkBytesMin, 0); k == nil {
			return nil, nil, c.crowdedLocked(a)
		}
		return nil, nil, k.pending
	case k.damage != nil:
		return nil, nil, k.damage
	case k.pending != nil:
		return nil, nil, k.pending
	}

	c.releaseLocked(k, &c.begun)
	if k.want > chunkBytesMin {
		c.readAheadLocked(by, p, k, aheadMax)
	}
	return k.blocks, k, nil
}

// prefetch starts the download of an offset, unless it is here or on its way. It reports whether there was room.
func (c *cache) prefetch(by string, p *state.Partition, at topic.Offset) bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.findLocked(p.ID, at) != nil {
		return true
	}

	a := c.accountLocked(by)
	defer c.forgetLocked(a)
	return c.startLocked(a, p, at, chunkBytesMin, 1) != nil
}

// findLocked prefers a chunk that is downloaded, because chunks of different readers may overlap.
func (c *cache) findLocked(id topic.PartitionID, at topic.Offset) (found *chunk) {
	for _, k := range c.chunks[id] {
		if k.base <= at && at < k.next && (found == nil || k.pending == nil) {
			found = k
		}
	}
	return found
}

// readAheadLocked makes sure that n chunks follow k, as far as there is room. Sequential readers divide it.
func (c *cache) readAheadLocked(by string, p *state.Partition, k *chunk, n int) {
	for ; n > 0 && k.next < p.Tier.End && !p.Tier.IsLost(k.next); n-- {
		next := c.findLocked(p.ID, k.next)
		if next == nil {
			a := c.accountLocked(by)
			want := min(2*k.want, chunkBytesMax, max(c.limit/2/(aheadMax*(c.begun.Len()+1)), chunkBytesMin+1))
			c.startLocked(a, p, k.next, want, n)
			c.forgetLocked(a)
			return
		} else if !next.planned {
			next.ahead = max(next.ahead, n-1)
			return
		}

		k = next
	}
}

// startLocked starts a download, and returns nil if there is no room. ahead counts this one; with 0 a reader waits.
func (c *cache) startLocked(a *account, p *state.Partition, from topic.Offset, want, ahead int) *chunk {
	slots := downloadsMax
	share := c.shareLocked(c.limit)
	if ahead > 0 {
		slots /= 2
		if a.bytes+want > share*2/3 || c.used-c.finishedBytes+want > c.limit*3/4 {
			return nil
		}
	}

	k := &chunk{id: p.ID, first: from, want: want, base: from, next: from + 1, ahead: ahead - 1}
	if c.ctx.Err() != nil || c.downloads >= slots || a.downloads >= max(c.shareLocked(slots), 1) ||
		!c.reserveLocked(k, a, want) {
		return nil
	}

	k.pending, c.chunks[p.ID] = newPending(nil), append(c.chunks[p.ID], k)
	a.downloads++
	c.downloads++
	own := *p
	c.running.Go(func() {
		blocks, err := c.download(a, &own, k)
		c.report(err)
		c.end(a, k, blocks, err)
	})
	return k
}

// shareLocked is what one identity may have of something. A part stays free for the next identity.
func (c *cache) shareLocked(all int) int { return all * 3 / 4 / len(c.accounts) }

// reserveLocked gives memory to a chunk that has none, and takes it from chunks that were read. A chunk that is too
// large for a limit gets it when it is alone.
func (c *cache) reserveLocked(k *chunk, a *account, bytes int) bool {
	bytes += chunkOverhead
	if a.bytes > 0 && a.bytes+bytes > c.shareLocked(c.limit) || c.unread > 0 && c.unread+bytes > c.limit {
		return false
	}
	for c.used+bytes > c.limit && c.used > c.unread {
		c.removeLocked(cmp.Or(c.finished.Front(), c.begun.Front()).Value.(*chunk))
	}
	k.owner = a
	c.chargeLocked(k, bytes)
	return true
}

// chargeLocked sets the memory of a chunk that has an owner.
func (c *cache) chargeLocked(k *chunk, bytes int) {
	more := bytes - k.bytes
	k.bytes, k.owner.bytes, c.unread, c.used = bytes, k.owner.bytes+more, c.unread+more, c.used+more
}

// releaseLocked lets a downloaded chunk make room, unless it has done so already.
func (c *cache) releaseLocked(k *chunk, to *list.List) {
	switch a := k.owner; {
	case a != nil:
		k.owner, a.bytes, c.unread = nil, a.bytes-k.bytes, c.unread-k.bytes
		c.forgetLocked(a)
	case k.in == nil:
		return
	default:
		c.unlinkLocked(k)
	}

	k.in, k.element = to, to.PushBack(k)
	if to == &c.finished {
		c.finishedBytes += k.bytes
		k.hold.Stop()
	} else {
		k.hold.Reset(holdFor)
	}
}

func (c *cache) unlinkLocked(k *chunk) {
	if k.in == &c.finished {
		c.finishedBytes -= k.bytes
	}
	k.in.Remove(k.element)
	k.in = nil
}

// removeLocked forgets a chunk without an owner.
func (c *cache) removeLocked(k *chunk) {
	if k.in != nil {
		c.unlinkLocked(k)
		k.hold.Stop()
	}
	c.used -= k.bytes
	k.blocks = nil
	c.chunks[k.id] = slices.DeleteFunc(c.chunks[k.id],
		func(o *chunk) bool { return o == k })
	if len(c.chunks[k.id]) == 0 {
		delete(c.chunks, k.id)
	}
}

func (c *cache) accountLocked(name string) *account {
	if c.accounts[name] == nil {
		c.accounts[name] = &account{name: name}
	}
	return c.accounts[name]
}

func (c *cache) forgetLocked(a *account) {
	if a.bytes == 0 && a.downloads == 0 && a.crowded == nil {
		delete(c.accounts, a.name)
	}
}

// crowdedLocked lets a read try again soon. The more of them an identity has, the longer they wait.
func (c *cache) crowdedLocked(a *account) *Pending {
	if a.crowded == nil {
		p := newPending(nil)
		time.AfterFunc(roomPause+time.Duration(a.refused)*roomPauseEach, func() {
			defer p.finish()
			c.mu.Lock()
			defer c.mu.Unlock()
			a.crowded = nil
			a.refused = a.waiting
			a.waiting = 0
			c.forgetLocked(a)
		})

		a.crowded = p
	}

	a.waiting++
	return a.crowded
}

// download returns the blocks that it has got, also with an error.
func (c *cache) download(a *account, p *state.Partition, k *chunk) (blocks []block, _ error) {
	ctx, cancel := context.WithTimeoutCause(c.ctx, downloadTimeout, fmt.Errorf("no answer in %v", downloadTimeout))
	defer cancel()

	x := c.store.index(p)
	object, err := x.objectAt(ctx, k.first)
	if err != nil {
		return nil, err
	}
	if object.Table.Pos <= int64(k.want) { // so that small objects are read side by side
		c.plan(a, p, k, object.Next)
	}

	run, err := x.blocks(ctx, object, k.first)
	if err != nil {
		return nil, err
	}
	run = run[:countWanted(p, run)]

	n, size := 1, int(run[0].part.Size)
	for ; n < len(run) && size+int(run[n].part.Size) <= k.want; n++ {
		size += int(run[n].part.Size)
	}
	c.plan(a, p, k, run[n-1].next)
	for !c.resize(a, k, run[0].base, size) {
		if !tick.Pause(ctx, roomPause) {
			return nil, context.Cause(ctx)
		}
	}
	for batches, err := range c.store.parts(ctx, p.ID, &p.Tier.Key, run[:n], make([]byte, size)) {
		if err != nil {
			c.store.evict(object.Table.Sum) // If the object is gone, the next read must notice, and look for its original.
			return blocks, asDamage(p, &run[len(blocks)], err)
		}
		blocks = append(blocks, block{run[len(blocks)].next, batches})
	}
	return blocks, nil
}

// plan notes where a chunk ends, which lets the next one begin.
func (c *cache) plan(a *account, p *state.Partition, k *chunk, next topic.Offset) {
	c.mu.Lock()
	defer c.mu.Unlock()
	k.next, k.planned = next, true
	c.readAheadLocked(a.name, p, k, k.ahead)
}

// resize changes the reservation of a chunk to what it needs. If that fails, it has none.
func (c *cache) resize(a *account, k *chunk, base topic.Offset, bytes int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	k.base = base
	c.chargeLocked(k, 0)
	if bytes <= k.want {
		c.chargeLocked(k, bytes+chunkOverhead)
		return true
	}
	return c.reserveLocked(k, a, bytes)
}

// end wakes the readers of a chunk. One that has failed stays for a while, and answers them with its error.
func (c *cache) end(a *account, k *chunk, blocks []block, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer k.pending.finish()
	defer c.forgetLocked(a)

	a.downloads--
	c.downloads--
	if len(blocks) > 0 {
		k.blocks, k.next, k.pending = blocks, blocks[len(blocks)-1].next, nil
		k.hold = time.AfterFunc(holdFor, func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.releaseLocked(k, &c.finished)
		})
		return
	}

	c.chargeLocked(k, 0)
	failed := newPending(err)
	k.owner = nil
	k.pending = failed
	k.planned = false
	if errors.Is(err, storage.ErrCorrupt) {
		k.damage = err
		k.base = k.first
		k.next = k.first + 1
	}

	if damage, ok := errors.AsType[*Damage](err); ok {
		k.next = damage.End // Readers of its other records need not ask again.
	}

	time.AfterFunc(retryAfter, func() {
		defer failed.finish()
		c.mu.Lock()
		defer c.mu.Unlock()
		c.removeLocked(k)
	})
}
