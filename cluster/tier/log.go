package tier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"math"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/background"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/bucket"
)

// CacheBytesDefault is the default of Options.CacheBytes.
const CacheBytesDefault = 256 << 20

const (
	tablesDivisor = 8                      // tables get an eighth of the cache
	catchUpPause  = 100 * time.Millisecond // a read waits this long if the state and the disk disagree
	markerEvery   = 30 * time.Second       // between two checks of the marker
	markerRetry   = time.Second            // the same while the marker is missing
	problemFor    = time.Minute            // how long the status shows a failed download
)

// Options of a Log.
type Options struct {
	Local      *storage.Log
	View       func() *state.View
	Bucket     bucket.Bucket // nil = the node has none
	CacheBytes int
	Logger     *slog.Logger
}

// Log reads a partition wherever its records are: on this node's disk, or in the bucket. Only the state's Low says
// which records are deleted. Many goroutines may use a Log.
type Log struct {
	Local  *storage.Log // knows only the disk: its low offsets and sizes leave out the tier
	Store  *Store
	Losses *Losses

	view    func() *state.View
	cache   *cache
	logger  *slog.Logger
	lookups chan struct{} // a semaphore for the requests of Find

	mu        sync.Mutex
	marker    string    // Guarded by mu. The ID that was found in the bucket.
	markerErr error     // Guarded by mu.
	readErr   error     // Guarded by mu. The error of the last failed download.
	readErrAt time.Time // Guarded by mu.
	failures  uint64    // Guarded by mu. The number of failed downloads.
}

// NewLog returns a log. It downloads until Run returns.
func NewLog(o Options) *Log {
	bytes := cmp.Or(o.CacheBytes, CacheBytesDefault)
	l := &Log{Local: o.Local, Store: NewStore(o.Bucket, o.View, bytes/tablesDivisor), view: o.View,
		logger: cmp.Or(o.Logger, slog.New(slog.DiscardHandler))}
	l.Losses = &Losses{store: l.Store, byPartition: map[topic.PartitionID][]Damage{}}
	l.lookups = make(chan struct{}, lookupsMax)
	l.cache = newCache(l.Store, bytes-bytes/tablesDivisor, l.noteDownload)
	return l
}

// NextOffset returns the offset of the next record of a partition. The end of a partition is always local.
func (l *Log) NextOffset(id topic.PartitionID) topic.Offset { return l.Local.NextOffset(id) }

// AddWaiter waits for new records; see storage.Log.AddWaiter.
func (l *Log) AddWaiter(w *storage.Waiter) bool { return l.Local.AddWaiter(w) }

// RemoveWaiter removes a waiter; see storage.Log.RemoveWaiter.
func (l *Log) RemoveWaiter(w *storage.Waiter) { l.Local.RemoveWaiter(w) }

// DrainAppended returns the bytes that were appended to a partition since the last call; see storage.Log.DrainAppended.
func (l *Log) DrainAppended(id topic.PartitionID) uint64 { return l.Local.DrainAppended(id) }

// Scheduler returns the scheduler that paces the node's background work, for both the disk and the bucket.
func (l *Log) Scheduler() *background.Scheduler { return l.Local.Scheduler() }

// Read is like storage.Log.Read, but also reads the records in the bucket. If view is not nil, it returns only the
// records that are committed in that view; see state.View.Committed. A download is charged to identity's share of the
// cache. scanned is the size of the stored batches that were read, including those that were filtered out.
//
// Read never waits: the error may be a *Pending. It is storage.ErrTrimmed only below the state's Low. Offsets that were
// given up come as batches without records.
func (l *Log) Read(view *state.View, identity string, id topic.PartitionID, from topic.Offset, maxBytes int,
	dst []byte) (out []byte, next topic.Offset, scanned int, err error) {
	if view == nil {
		out, next, _, err = l.Local.Read(id, from, maxBytes, dst)
		scanned = len(out) - len(dst)
	} else {
		out, next, scanned, err = l.ReadLocal(view, id, from, maxBytes, dst)
	}

	if !errors.Is(err, storage.ErrTrimmed) {
		return out, next, scanned, err
	}

	// To the disk, deleted and offloaded records look the same. Only the newest state can tell them apart.
	switch p, exists := l.view().Partition(id); {
	case !exists:
		return dst, from, 0, storage.ErrClosed
	case from < p.Low:
		return dst, from, 0, err
	case from >= p.Local():
		// After an install the disk is ahead of the state. It lacks records that later entries delete or offload.
		return dst, from, 0, pendingFor(catchUpPause, nil)
	default:
		out, next, err = l.readTier(identity, &p, from, maxBytes, dst)
		return out, next, len(out) - len(dst), err
	}
}

// readTier is Read for an offset in the tier of a partition.
func (l *Log) readTier(identity string, p *topicstate.Partition, from topic.Offset, maxBytes int,
	dst []byte) ([]byte, topic.Offset, error) {
	lost := p.Tier.NextLost(from)
	if from < lost.From {
		return l.cache.read(identity, p, from, maxBytes, dst)
	}

	lost.From = from
	return appendLost(dst, p, lost), lost.End, nil
}

// Prefetch starts the downloads of records that an identity is about to read, as far as the cache has room. A request
// that needs one record after the other thus waits once for many partitions.
func (l *Log) Prefetch(identity string, records iter.Seq2[topic.PartitionID, topic.Offset]) {
	view := l.view()
	begun := map[topic.PartitionID]bool{} // The next record of a partition is likely to come with the first.

	for id, at := range records {
		p, _ := view.Partition(id)
		if begun[id] || at < p.Low || at >= p.Local() || p.Tier.IsLost(at) {
			continue
		}

		begun[id] = true
		if !l.cache.prefetch(identity, &p, at) {
			return
		}
	}
}

// ReadLocal is Read for the disk alone: records in the bucket give storage.ErrTrimmed, too. view must not be nil.
func (l *Log) ReadLocal(view *state.View, id topic.PartitionID, from topic.Offset, maxBytes int,
	dst []byte) (out []byte, next topic.Offset, scanned int, err error) {
	// Records from the first open transaction on are not readable yet.
	if from >= view.Stable(id) && from < view.NextOffset(id) {
		return dst, from, 0, nil
	}

	p, _ := view.Partition(id)
	if from < p.Local() { // the view may have forgotten which of these records are aborted
		return dst, from, 0, storage.ErrTrimmed
	}

	// The state forgets aborted transactions once a merge that removes their records is committed. Until this node has
	// carried out that merge, its segments still have these records, and the view cannot filter them. So the reader waits.
	if from < p.ForgottenBelow && !l.Local.HasMerged(p.ForgottenMerges) {
		if p.ForgottenMerges == topicstate.MergesUndone {
			return dst, from, 0, fmt.Errorf("%w: a repair has brought back aborted records below offset %d, which cannot be "+
				"told from committed ones", storage.ErrCorrupt, p.ForgottenBelow)
		}
		l.Scheduler().Hurry()
		return dst, from, 0, pendingFor(catchUpPause, nil)
	}

	out, next, _, err = l.Local.Read(id, from, maxBytes, dst)
	if err != nil {
		return dst, from, 0, err
	}

	scanned = len(out) - len(dst)
	out, next, err = view.Committed(id, out, len(dst), next)
	if err != nil {
		return dst, from, 0, fmt.Errorf("%w: %w", storage.ErrCorrupt, err)
	}
	return out, max(next, from), scanned, nil
}

// PaceRead is storage.Log.PaceRead. Reads from the bucket wait, too.
func (l *Log) PaceRead(id topic.PartitionID, from topic.Offset, bytes int) time.Duration {
	if bytes > 0 && l.view().Tiering().ID != "" && from < l.Local.LowOffset(id) {
		return l.Scheduler().RemoteRead(bytes)
	}
	return l.Local.PaceRead(id, from, bytes)
}

// PartitionBytes returns the size of a partition's readable batches on this disk, and in the bucket.
func (l *Log) PartitionBytes(id topic.PartitionID) (local, tiered uint64) {
	p, _ := l.view().Partition(id)
	if p.Tier == nil {
		return l.Local.PartitionBytes(id), 0
	}

	// For a moment after an offload, the disk still counts the records that have moved.
	stale := l.Local.LowOffset(id) < p.Tier.End
	local = l.Local.PartitionBytes(id)
	if stale {
		local -= min(local, p.Tier.Bytes)
	}
	return local, p.Tier.Bytes
}

// OffsetAt is storage.Log.OffsetAt for the whole partition. It waits as Await does, and its errors are those of Read.
func (l *Log) OffsetAt(ctx context.Context, identity string, id topic.PartitionID,
	timeMs int64) (at topic.Offset, _ error) {
	err := Await(ctx, func() (err error) {
		p, exists := l.view().Partition(id)
		if p.Tier != nil && timeMs <= p.Tier.LastMs {
			at, _, err = l.TimeInTier(ctx, identity, &p, timeMs)
			return err
		}

		at, err = l.Local.OffsetAt(id, timeMs)

		// If the disk was trimmed after p was read, the answer may be among the records that have just moved. Try again.
		diskIsAhead := exists && l.Local.LowOffset(id) > p.Local()
		if diskIsAhead && (err != nil || at <= l.Local.LowOffset(id)) {
			return pendingFor(catchUpPause, nil)
		}
		return err
	})
	return at, err
}

// TimeInTier returns the first offset in the tier of a partition that was appended at or after timeMs, or the end of
// the tier if there is none. atMs is a lower bound of the append times from that offset on.
func (l *Log) TimeInTier(ctx context.Context, identity string, p *topicstate.Partition, timeMs int64) (at topic.Offset,
	atMs int64, err error) {
	if timeMs <= p.Tier.FirstMs {
		return p.Low, p.Tier.FirstMs, nil
	} else if timeMs > p.Tier.LastMs {
		return p.Tier.End, p.Tier.LastMs, nil
	}

	// The tables lead to the right block. The exact offset needs the batches of that block.
	at, err = l.findBlock(ctx, p, p.Low, func(e *entry) bool { return e.lastMs >= timeMs })
	var buf []byte
	var b batch.Batch
	for err == nil && at < p.Tier.End {
		if p.Tier.IsLost(at) { // These records may have matched, so their reader must learn of the gap.
			return at, timeMs, nil
		}

		err = Await(ctx, func() (err error) {
			buf, _, err = l.readTier(identity, p, at, blockBytes/4, buf[:0])
			return err
		})
		for rest := buf; len(rest) > 0 && err == nil; at = b.End() {
			rest, err = batch.Parse(rest, &b)
			if err == nil && b.TimeMs >= timeMs {
				return at, b.TimeMs, nil
			}
		}
	}

	return at, p.Tier.LastMs, err
}

// findBlock is like Store.findBlock, but gives up after ReadTimeout, and reports a failing bucket as a *Pending.
func (l *Log) findBlock(ctx context.Context, p *topicstate.Partition, from topic.Offset,
	match func(*entry) bool) (topic.Offset, error) {
	limited, cancel := tick.WithTimeout(ctx, ReadTimeout, nil)
	defer cancel()

	at, err := l.Store.findBlock(limited, p, from, match)
	if ctx.Err() == nil { // a caller that gives up is no failure of the bucket
		l.noteDownload(err)
	}
	if err != nil && !errors.Is(err, storage.ErrCorrupt) {
		return from, pendingFor(retryAfter, err)
	}
	return at, err
}

// TimeSpans is storage.Log.TimeSpans, with one span before them for all records that are not on the disk.
func (l *Log) TimeSpans(id topic.PartitionID) []storage.TimeSpan {
	spans := l.Local.TimeSpans(id)
	local := l.Local.LowOffset(id)
	if len(spans) > 0 {
		local = spans[0].Base
	}

	p, _ := l.view().Partition(id)
	if local <= p.Low {
		return spans
	}

	// If the disk is ahead of the state, the tier's largest timestamp does not cover the whole span.
	old := storage.TimeSpan{Base: p.Low, Next: local, MaxMs: math.MaxInt64}
	if p.Local() >= local {
		old.MaxMs = p.Tier.MaxMs
	}
	return append([]storage.TimeSpan{old}, spans...)
}

// SearchFrom is like storage.Log.SearchFrom, for a search that has reached the offset from in a span. In the bucket it
// skips all blocks without a match, so call it before each read.
func (l *Log) SearchFrom(ctx context.Context, id topic.PartitionID, s storage.TimeSpan, from topic.Offset,
	timeMs int64) (topic.Offset, error) {
	p, _ := l.view().Partition(id)
	switch {
	case from >= p.Low && from < p.Local():
		return l.findBlock(ctx, &p, from, func(e *entry) bool { return e.maxMs >= timeMs })
	case from > s.Base || from < l.Local.LowOffset(id):
		// On the disk, a search can skip records only at the start of a span.
		return from, nil
	}
	return l.Local.SearchFrom(id, s, timeMs)
}

// Run checks the marker of the tier, and whether lost objects are back, until ctx ends. It then ends all downloads.
func (l *Log) Run(ctx context.Context) {
	defer l.cache.close()
	l.cache.running.Go(func() { l.markerLoop(ctx) })
	l.cache.running.Go(func() { l.Losses.recheckLoop(ctx) })
	<-ctx.Done()
}

// markerLoop checks regularly that the bucket has the marker, for the status. It checks more often while that fails.
func (l *Log) markerLoop(ctx context.Context) {
	var found string
	var checkedAt time.Time
	for now := range tick.NowAndEvery(ctx, markerRetry) {
		id := l.view().Tiering().ID
		if id == "" || id == found && now.Sub(checkedAt) < markerEvery {
			continue
		}

		limited, cancel := context.WithTimeout(ctx, downloadTimeout)
		err := l.Store.CheckMarker(limited, id)
		cancel()
		found, checkedAt = id, now
		if err != nil {
			found = ""
		}

		l.mu.Lock()
		l.marker, l.markerErr = found, err
		l.mu.Unlock()
	}
}

// noteDownload records a failed download for the status. It logs only the first failure of a series.
func (l *Log) noteDownload(err error) {
	if err == nil || l.cache.ctx.Err() != nil {
		return
	}
	if damage, ok := errors.AsType[*Damage](err); ok {
		l.Losses.add(*damage)
	}

	l.mu.Lock()
	isFirst := time.Since(l.readErrAt) > problemFor
	l.readErr = err
	l.readErrAt = time.Now()
	l.failures++
	l.mu.Unlock()
	if isFirst {
		l.logger.Warn("old records cannot be read from the bucket; their readers wait; check that this node reaches "+
			"archive.url", "error", err)
	}
}

// Failures returns how many downloads have failed.
func (l *Log) Failures() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.failures
}

// TierStatus describes the tier without asking the bucket. It returns nil if no topic is tiered or has records there.
func (l *Log) TierStatus() *protocol.TierStatus {
	view := l.view()
	s := new(protocol.TierStatus)
	tiered := false
	view.StoredTopics(func(t *topicstate.Topic) bool {
		for i := 0; i < len(t.Partitions) && t.Spec.Tiered; i++ {
			local, _ := l.PartitionBytes(t.Partitions[i])
			s.LocalBytes += local
			tiered = true
		}
		return true
	})

	var partitions int
	s.Bytes, partitions = view.TierBytes()
	if !tiered && partitions == 0 {
		return nil
	}
	losses := l.Losses.describe(s)

	l.mu.Lock()
	defer l.mu.Unlock()

	// Damage is reported only through Losses, which knows whether it still exists.
	_, wasDamage := errors.AsType[*Damage](l.readErr)
	s.Marker = l.marker
	switch {
	case l.Store.Bucket == nil:
		s.Error = ErrNoBucket.Error()
	case l.markerErr != nil && partitions > 0: // without tiered records, the leader just writes a new marker
		s.Error = l.markerErr.Error()
	case losses != nil:
		s.Error = losses.Error()
	case l.readErr != nil && !wasDamage && time.Since(l.readErrAt) < problemFor:
		s.Error = l.readErr.Error()
	}
	return s
}
