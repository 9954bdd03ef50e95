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

	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/progress"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

const (
	loneBytes     = blockBytes + 1<<10 // one block, with the overhead of its encryption; see cache.isLoneLocked
	chunkBytesMin = 4*blockBytes + 1<<10
	chunkBytesMax = 16 * chunkBytesMin
	chunkOverhead = 16 << 10 // added to the size of each chunk, which bounds the number of chunks
	aheadMax      = 4        // how many chunks are read ahead of a sequential reader
	downloadsMax  = 64

	downloadTimeout = time.Minute     // a download fails after this long without progress
	holdFor         = 5 * time.Second // a chunk that is not read for this long counts as finished
	retryAfter      = time.Second     // how long a failed download answers reads with its error

	// A read that finds no room in the cache backs off for throttlePause, plus throttlePausePerRead for each read of its
	// identity that was throttled in the previous back-off.
	throttlePause        = 25 * time.Millisecond
	throttlePausePerRead = 20 * time.Microsecond
)

// chunk is a run of adjacent blocks that one request downloads. Readers find it by its offsets, so a cache hit needs no
// table, and is not affected if the links of the partition change. A chunk goes through these stages:
//
//   - downloading: its memory is charged to the identity that requested it, the owner
//   - unread: it still has its owner, and cannot be evicted
//   - begun: it was read in part, and is evicted only if no finished chunk is left
//   - finished: it was read to its end, or not read for holdFor
type chunk struct {
	id    topic.PartitionID
	first topic.Offset // the offset that was requested
	want  int          // the target size in bytes; it doubles with each chunk of a sequential read

	// Guarded by cache.mu.
	base, next topic.Offset // its offsets, base to next-1; only the requested one until it is planned
	planned    bool         // its end is known, so the download of the next chunk can begin
	ahead      int          // chunks to download after it, once it is planned
	bytes      int          // its part of cache.used
	owner      *account     // the identity that is charged for it; nil once it was read, or holdFor has passed
	pending    *Pending     // what its readers wait for; nil once it is downloaded
	damage     error
	blocks     []block
	in         *list.List // cache.begun, cache.finished or nil
	element    *list.Element
	hold       *time.Timer // moves it to cache.finished after holdFor
}

// block holds the decrypted batches of one block, which end at the offset next.
type block struct {
	next    topic.Offset
	batches []byte
}

// account tracks how much of the cache one identity uses.
type account struct {
	name      string
	bytes     int // the size of its chunks that are downloading or unread
	downloads int

	throttled                     *Pending // the back-off that its throttled reads wait for; nil if there are none
	throttledBefore, throttledNow int      // reads throttled in the previous and in the current back-off
}

// cache downloads chunks and keeps them, within a limit of memory. A download reserves its memory first, and keeps it
// until the first read. Otherwise many readers could evict each other's chunks before reading them, and none would
// advance.
type cache struct {
	store  *Store
	limit  int
	report func(error) // called with the result of each download

	ctx     context.Context // used by all downloads, because they outlast the requests that began them
	stop    context.CancelFunc
	running sync.WaitGroup

	mu sync.Mutex
	// Guarded by mu.
	chunks          map[topic.PartitionID][]*chunk
	accounts        map[string]*account // only identities with unread chunks, downloads or throttled reads
	begun, finished list.List           // the chunks that may be evicted, least recently read first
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

// close cancels the downloads and waits briefly for them. It abandons those that hang in a system call, as on a dead
// mount.
func (c *cache) close() {
	// Cancel under the lock, so that startLocked adds no download once the wait has begun.
	c.mu.Lock()
	c.stop()
	c.mu.Unlock()

	ended := make(chan struct{})
	go func() { c.running.Wait(); close(ended) }()
	tick.Await(ended, 2*time.Second)
}

// read is like storage.Log.Read, for an offset in the tier of a partition. A download is charged to identity. The read
// stops before the next range that an operator has given up as lost, even if the cache still has these records. It
// never waits for the bucket: if the records are not cached, it starts a download if it can, and the error is a
// *Pending.
func (c *cache) read(identity string, p *topicstate.Partition, from topic.Offset, maxBytes int,
	dst []byte) ([]byte, topic.Offset, error) {
	blocks, ch, err := c.take(identity, p, from, maxBytes)
	if err != nil {
		return dst, from, err
	}

	// Downloaded blocks never change, so they are copied without the lock.
	start, next := len(dst), from
	lost := p.Tier.NextLost(from).From
	for _, b := range blocks {
		for rest := b.batches; len(rest) > 0 && b.next > from; {
			base, count, size, err := batch.Peek(rest)
			if err != nil {
				return dst[:start], from, fmt.Errorf("%w: %w", storage.ErrCorrupt, err)
			}

			// The first batch is returned whatever its size.
			full := len(dst) > start && len(dst)-start+size > maxBytes
			if base >= lost || full {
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

	c.releaseLocked(ch, &c.finished)

	// The reader has reached the end of the chunk, and will probably want the next one.
	if ch.want > loneBytes {
		c.readAheadLocked(identity, p, ch, 1)
	}
	return dst, next, nil
}

// take returns the chunk that has an offset, and its blocks. If the chunk is not downloaded yet, take starts the
// download if it can, and returns a *Pending.
func (c *cache) take(identity string, p *topicstate.Partition, from topic.Offset, maxBytes int) ([]block, *chunk,
	error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	ch := c.findLocked(p.ID, from)
	switch {
	case c.ctx.Err() != nil:
		return nil, nil, pendingFor(retryAfter, storage.ErrClosed)
	case ch == nil:
		want := chunkBytesMin
		if c.isLoneLocked(p.ID, from, maxBytes) {
			want = loneBytes
		}

		acct := c.accountLocked(identity)
		ch = c.startLocked(acct, p, from, want, 0)
		if ch == nil {
			return nil, nil, c.throttleLocked(acct)
		}
		return nil, nil, ch.pending
	case ch.damage != nil:
		return nil, nil, ch.damage
	case ch.pending != nil:
		return nil, nil, ch.pending
	}

	c.releaseLocked(ch, &c.begun)

	// Only read-ahead makes larger chunks. So this reader is sequential, and gets the full read-ahead.
	if ch.want > chunkBytesMin {
		c.readAheadLocked(identity, p, ch, aheadMax)
	}
	return ch.blocks, ch, nil
}

// isLoneLocked reports whether a read that has missed the cache should download only one block, as for the retry of a
// record. That is so for a small read, unless it follows a chunk closely enough for read-ahead to have served it.
func (c *cache) isLoneLocked(id topic.PartitionID, at topic.Offset, maxBytes int) bool {
	const readAheadBlocks = 2 * chunkBytesMin / blockBytes
	precedes := func(ch *chunk) bool {
		blockOffsets := (ch.next - ch.base) / topic.Offset(max(len(ch.blocks), 1))
		return ch.next <= at && at < ch.next+readAheadBlocks*blockOffsets
	}
	return maxBytes < blockBytes && !slices.ContainsFunc(c.chunks[id], precedes)
}

// prefetch starts the download of an offset, unless it is cached or downloading. It reports whether there was room.
func (c *cache) prefetch(identity string, p *topicstate.Partition, at topic.Offset) bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.findLocked(p.ID, at) != nil {
		return true
	}

	acct := c.accountLocked(identity)
	defer c.forgetIdleLocked(acct)
	return c.startLocked(acct, p, at, chunkBytesMin, 1) != nil
}

// findLocked returns a chunk that has an offset, or nil. The chunks of different readers may overlap, so it prefers one
// that is downloaded.
func (c *cache) findLocked(id topic.PartitionID, at topic.Offset) (found *chunk) {
	for _, ch := range c.chunks[id] {
		if ch.base <= at && at < ch.next && (found == nil || ch.pending == nil) {
			found = ch
		}
	}
	return found
}

// readAheadLocked makes sure that n chunks follow ch, as far as there is room. It starts at most one download, because
// a chunk can begin only when the end of the previous one is known. cache.plan then continues the chain.
func (c *cache) readAheadLocked(identity string, p *topicstate.Partition, ch *chunk, n int) {
	for ; n > 0 && ch.next < p.Tier.End && !p.Tier.IsLost(ch.next); n-- {
		next := c.findLocked(p.ID, ch.next)
		if next == nil {
			// Half of the cache is divided among the sequential readers, each of which has up to aheadMax chunks. There is
			// about one reader for each begun chunk.
			readers := c.begun.Len() + 1
			fairBytes := c.limit / 2 / (aheadMax * readers)

			// The size stays above chunkBytesMin, because that is how take recognises a sequential reader.
			want := min(2*ch.want, chunkBytesMax, max(fairBytes, chunkBytesMin+1))
			acct := c.accountLocked(identity)
			c.startLocked(acct, p, ch.next, want, n)
			c.forgetIdleLocked(acct)
			return
		}

		if !next.planned {
			next.ahead = max(next.ahead, n-1)
			return
		}

		ch = next
	}
}

// startLocked starts the download of about want bytes, and returns nil if there is no memory or download slot for it,
// or the cache is closed. It may evict other chunks. ahead is 0 if a reader waits for this chunk. Otherwise it is the
// number of chunks to read ahead, including this one.
func (c *cache) startLocked(acct *account, p *topicstate.Partition, from topic.Offset, want, ahead int) *chunk {
	slots := downloadsMax
	share := c.shareLocked(c.limit)

	// Read-ahead must leave room for the reads that somebody is waiting for. So it gets only half of the download slots,
	// two thirds of the identity's share, and three quarters of the cache. Finished chunks count as free.
	if ahead > 0 {
		slots /= 2
		if acct.bytes+want > share*2/3 || c.used-c.finishedBytes+want > c.limit*3/4 {
			return nil
		}
	}

	if c.ctx.Err() != nil || c.downloads >= slots || acct.downloads >= max(c.shareLocked(slots), 1) {
		return nil
	}

	ch := &chunk{id: p.ID, first: from, want: want, base: from, next: from + 1, ahead: ahead - 1}
	if !c.reserveLocked(ch, acct, want) {
		return nil
	}

	ch.pending = newPending(nil)
	c.chunks[p.ID] = append(c.chunks[p.ID], ch)
	acct.downloads++
	c.downloads++

	// The download outlasts the call, so it gets its own copy of the partition.
	own := *p
	c.running.Go(func() {
		blocks, err := c.download(acct, &own, ch)
		c.report(err)
		c.finish(acct, ch, blocks, err)
	})
	return ch
}

// shareLocked returns one identity's share of a total, of memory or download slots. The active identities divide three
// quarters equally. The last quarter stays free, so that a new identity can begin at once.
func (c *cache) shareLocked(total int) int { return total * 3 / 4 / len(c.accounts) }

// reserveLocked reserves memory for a chunk that has none, and evicts other chunks if necessary. It reports whether the
// limits allow that.
func (c *cache) reserveLocked(ch *chunk, acct *account, bytes int) bool {
	bytes += chunkOverhead

	// A limit does not apply to the first chunk. Otherwise a block that is larger than the limit could never be read.
	overShare := acct.bytes > 0 && acct.bytes+bytes > c.shareLocked(c.limit)
	overLimit := c.unread > 0 && c.unread+bytes > c.limit
	if overShare || overLimit {
		return false
	}

	for c.used+bytes > c.limit && c.used > c.unread {
		c.removeLocked(cmp.Or(c.finished.Front(), c.begun.Front()).Value.(*chunk))
	}

	ch.owner = acct
	c.chargeLocked(ch, bytes)
	return true
}

// chargeLocked sets the memory of a chunk that has an owner.
func (c *cache) chargeLocked(ch *chunk, bytes int) {
	more := bytes - ch.bytes
	ch.bytes = bytes
	ch.owner.bytes += more
	c.unread += more
	c.used += more
}

// releaseLocked moves a downloaded chunk to the end of cache.begun or cache.finished, from where it may be evicted. Its
// owner is no longer charged for it.
func (c *cache) releaseLocked(ch *chunk, to *list.List) {
	switch acct := ch.owner; {
	case acct != nil:
		ch.owner = nil
		acct.bytes -= ch.bytes
		c.unread -= ch.bytes
		c.forgetIdleLocked(acct)
	case ch.in == nil: // it was evicted meanwhile
		return
	default:
		c.unlinkLocked(ch)
	}

	ch.in = to
	ch.element = to.PushBack(ch)
	if to == &c.finished {
		c.finishedBytes += ch.bytes
		ch.hold.Stop()
	} else {
		ch.hold.Reset(holdFor)
	}
}

func (c *cache) unlinkLocked(ch *chunk) {
	if ch.in == &c.finished {
		c.finishedBytes -= ch.bytes
	}
	ch.in.Remove(ch.element)
	ch.in = nil
}

// removeLocked forgets a chunk without an owner.
func (c *cache) removeLocked(ch *chunk) {
	if ch.in != nil {
		c.unlinkLocked(ch)
		ch.hold.Stop()
	}

	c.used -= ch.bytes
	ch.blocks = nil
	c.chunks[ch.id] = slices.DeleteFunc(c.chunks[ch.id], func(o *chunk) bool { return o == ch })
	if len(c.chunks[ch.id]) == 0 {
		delete(c.chunks, ch.id)
	}
}

func (c *cache) accountLocked(name string) *account {
	if c.accounts[name] == nil {
		c.accounts[name] = &account{name: name}
	}
	return c.accounts[name]
}

// forgetIdleLocked deletes an account that uses nothing, so that it no longer reduces the shares of the others.
func (c *cache) forgetIdleLocked(acct *account) {
	if acct.bytes == 0 && acct.downloads == 0 && acct.throttled == nil {
		delete(c.accounts, acct.name)
	}
}

// throttleLocked returns the back-off for a read that found no room. All such reads of an identity share one. The more
// of them there were last time, the longer it is, which bounds the rate of their retries.
func (c *cache) throttleLocked(acct *account) *Pending {
	if acct.throttled == nil {
		p := newPending(nil)
		time.AfterFunc(throttlePause+time.Duration(acct.throttledBefore)*throttlePausePerRead, func() {
			defer p.finish()
			c.mu.Lock()
			defer c.mu.Unlock()
			acct.throttled = nil
			acct.throttledBefore = acct.throttledNow
			acct.throttledNow = 0
			c.forgetIdleLocked(acct)
		})

		acct.throttled = p
	}

	acct.throttledNow++
	return acct.throttled
}

// download finds the blocks of a chunk, and downloads them with one request. If it fails midway, it returns the intact
// blocks before the failure together with the error.
func (c *cache) download(acct *account, p *topicstate.Partition, ch *chunk) (blocks []block, _ error) {
	ctx, cancel := progress.WithTimeout(c.ctx, downloadTimeout, fmt.Errorf("no response in %v", downloadTimeout))
	defer cancel()

	idx := c.store.index(p)
	object, err := idx.objectAt(ctx, ch.first)
	if err != nil {
		return nil, err
	}

	// The table follows the blocks, so its position is their size. If they all fit, the end of the chunk is known without
	// the table, and the next download can begin now. Many small objects are thus read in parallel.
	if object.Table.Pos <= int64(ch.want) {
		c.plan(acct, p, ch, object.Next)
	}

	run, err := idx.blocks(ctx, object, ch.first)
	if err != nil {
		return nil, err
	}
	run = run[:countWanted(p, run)] // stop before blocks that were given up

	// Take the first block, and as many more as fit.
	n, size := 1, int(run[0].part.Size)
	for ; n < len(run) && size+int(run[n].part.Size) <= ch.want; n++ {
		size += int(run[n].part.Size)
	}
	c.plan(acct, p, ch, run[n-1].next)

	// A single block can be larger than the reservation. Then wait until the cache has room for it.
	for !c.resize(acct, ch, run[0].base, size) {
		if !tick.Pause(ctx, throttlePause) {
			return nil, context.Cause(ctx)
		}
	}

	for batches, err := range c.store.parts(ctx, p.ID, &p.Tier.Key, run[:n], make([]byte, size)) {
		if err != nil {
			// The object may be gone. Without its cached table the next read notices that, and can fall back to the original
			// from which the object was copied; see index.orReplaced.
			c.store.evict(object.Table.Sum)
			return blocks, asDamage(p, &run[len(blocks)], err)
		}
		blocks = append(blocks, block{run[len(blocks)].next, batches})
	}

	return blocks, nil
}

// plan records where a chunk ends, and starts the read-ahead that was waiting for that.
func (c *cache) plan(acct *account, p *topicstate.Partition, ch *chunk, next topic.Offset) {
	c.mu.Lock()
	defer c.mu.Unlock()
	ch.next, ch.planned = next, true
	c.readAheadLocked(acct.name, p, ch, ch.ahead)
}

// resize sets the first offset of a chunk, and changes its reservation to its real size. If there is no room, it
// returns false and leaves the chunk without a reservation.
func (c *cache) resize(acct *account, ch *chunk, base topic.Offset, bytes int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	ch.base = base
	c.chargeLocked(ch, 0)
	if bytes <= ch.want {
		c.chargeLocked(ch, bytes+chunkOverhead)
		return true
	}
	return c.reserveLocked(ch, acct, bytes)
}

// finish stores the result of a download, and wakes the readers of the chunk.
func (c *cache) finish(acct *account, ch *chunk, blocks []block, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer ch.pending.finish() // This binds the present value, which is replaced below.
	defer c.forgetIdleLocked(acct)

	acct.downloads--
	c.downloads--

	// If only some blocks have arrived, the chunk ends after them. A read of the rest starts another download.
	if len(blocks) > 0 {
		ch.blocks = blocks
		ch.next = blocks[len(blocks)-1].next
		ch.pending = nil

		// If no reader comes in time, the chunk stops counting against its identity, and may be evicted.
		ch.hold = time.AfterFunc(holdFor, func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.releaseLocked(ch, &c.finished)
		})
		return
	}

	// A failed chunk stays for retryAfter and answers reads with its error, so that they do not flood the bucket.
	c.chargeLocked(ch, 0)
	failed := newPending(err)
	ch.owner = nil
	ch.pending = failed
	ch.planned = false

	// The other planned blocks may be intact, so the chunk reports damage only for offsets that are known to have it.
	if errors.Is(err, storage.ErrCorrupt) {
		ch.damage = err
		ch.base = ch.first
		ch.next = ch.first + 1
	}

	if damage, ok := errors.AsType[*Damage](err); ok {
		ch.next = damage.End
	}

	time.AfterFunc(retryAfter, func() {
		defer failed.finish()
		c.mu.Lock()
		defer c.mu.Unlock()
		c.removeLocked(ch)
	})
}
