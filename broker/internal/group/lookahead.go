package group

import (
	"errors"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/broker/internal/readbudget"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

const (
	lookaheadRecords   = 1_024       // the most records of one scan; each result takes 16 bytes
	lookaheadLowMemory = 16          // the same while memory is low
	lookaheadRetry     = time.Second // the pause after an error
	lookaheadBytes     = 256 << 10   // the size of one read
)

// needsLookahead reports whether the coordinator must read a group's records before it assigns them.
func needsLookahead(spec *protocol.GroupSpec) bool {
	return spec.Order == protocol.OrderKey || len(spec.Filters) > 0
}

// lookahead is the state of a coordinator's scans. A scan reads records before they are leased, to learn their keys and
// to find those that no member gets. The loop owns this state.
type lookahead struct {
	waiter *storage.Waiter // waits for a record that is not readable yet; may be nil

	downloads map[topic.PartitionID]*tier.Pending // the downloads that partitions are waiting for
	failedAt  map[topic.PartitionID]time.Time     // when the last scan of a partition has failed, if it has
}

func newLookahead() *lookahead {
	return &lookahead{downloads: map[topic.PartitionID]*tier.Pending{}, failedAt: map[topic.PartitionID]time.Time{}}
}

// scanWaitsLocked is lease.Table.ScanWaits. Only the loop may call it.
func (c *coordinator) scanWaitsLocked(ahead *lookahead, id topic.PartitionID) bool {
	return ahead.isDownloading(id) || ahead.hasJustFailed(id) || c.pausesScansLocked()
}

func (l *lookahead) hasJustFailed(id topic.PartitionID) bool {
	return time.Since(l.failedAt[id]) < lookaheadRetry
}

// pausesScansLocked reports whether a whole command of skipped records waits to be settled. Scans then pause, which
// bounds that list.
func (c *coordinator) pausesScansLocked() bool {
	return len(c.skipped.list) >= groupstate.SettleItemsMax
}

// forgetEndedDownloads is called only at the start of a round. If a download could end within one, its partition might
// first be passed over and then not be waited for, and members would count as idle although records are there.
func (l *lookahead) forgetEndedDownloads() {
	maps.DeleteFunc(l.downloads, func(_ topic.PartitionID, p *tier.Pending) bool { return p.IsDone() })
}

// isDownloading reports whether a partition waits for the bucket.
func (l *lookahead) isDownloading(id topic.PartitionID) bool { return l.downloads[id] != nil }

// expectsDownload reports whether records are about to arrive from the bucket.
func (l *lookahead) expectsDownload() bool {
	for _, p := range l.downloads {
		if p.Cause == nil {
			return true
		}
	}
	return false
}

// nextUnscannedLocked returns the record from which to scan next. It considers only records that some member may read
// and has room for, or that retries keep from it.
func (c *coordinator) nextUnscannedLocked(now time.Time, view *state.View, ahead *lookahead) (r lease.Record, ok bool) {
	if !c.table.NeedsScan() || c.pausesScansLocked() {
		return r, false
	}

	// A member gets retries while new records wait for their scan. These must not keep the scan from happening.
	evenIfFull := c.table.RetriesHadTheirShare()
	members := btree.All(&c.lists.open)
	if evenIfFull {
		members = maps.Values(c.members)
	}

	for m := range members {
		if !m.canReceive() || c.affordableLeasesLocked(m) == 0 {
			continue
		}
		if held, active := c.table.Held(m.Name); !evenIfFull && !m.hasRoom(now, held, active) {
			continue
		}

		if mayRead := c.allowedPartitions(m.Principal, view); mayRead != nil {
			ready := func(id topic.PartitionID) bool { return !ahead.isDownloading(id) && mayRead(id) }
			if r, ok = c.table.NextUnscanned(c.source(view), ready); ok {
				return r, true
			}
		}
	}

	return r, false
}

// lookAhead scans the records from r on, and tells the table their order keys and which of them no member should get.
// It waits for memory and for the disk, but not for the bucket. It returns when the loop should try again; zero means
// that a signal will wake the loop.
func (c *coordinator) lookAhead(ahead *lookahead, g *groupstate.Group, r lease.Record) (nextRun time.Time) {
	ahead.cancel(c.options.Store) // Remove the waiter that the previous call may have left.
	mayHoldUpRanks := len(g.Spec.Ranks) > 0 && !ahead.hasJustFailed(r.Partition)

	memory, closed := c.reserveRead(readbudget.ReadBytes(lookaheadBytes, c.options.Replica.View().LargestBatch()))
	if closed != nil {
		return time.Time{}
	}
	defer memory.Release()
	pooled := readBuffers.Get().(*[]byte)
	defer readBuffers.Put(pooled)

	buf, _, _, err := c.options.Store.Read(c.options.Replica.View(), g.CreatedBy, r.Partition, r.Offset, c.scanBytes(r),
		(*pooled)[:0])
	*pooled = buf
	switch pending := tier.AsPending(err); {
	case pending != nil:
		// The loop is woken twice: when the download ends, and now, to scan other partitions meanwhile.
		ahead.downloads[r.Partition] = pending
		pending.Then(c.signal)
		c.signal()
		return time.Time{}
	case errors.Is(err, storage.ErrTrimmed), errors.Is(err, storage.ErrClosed):
		// The records are gone, and a later view will show that.
		return time.Now().Add(RetryDelay)
	case err == nil && len(buf) == 0:
		// A record appears in the state shortly before it can be read.
		ahead.waiter = &storage.Waiter{Partition: r.Partition, From: r.Offset, Wake: c.signal}
		if !c.options.Store.AddWaiter(ahead.waiter) {
			c.signal()
		}
		return time.Time{}
	}

	// A long gap that compaction has left is passed in one step, instead of scan by scan.
	if err == nil && c.skipRemoved(buf, r) {
		return time.Time{}
	}

	var scanned []lease.Scanned
	var reasons []groupstate.SkipReason
	if err == nil {
		scanned, reasons, err = c.scanBatches(&g.Spec, buf, r)
	}
	if err != nil {
		c.options.Logger.Error("records of a group cannot be read; if this repeats, see: waxwing storage status",
			"group", c.name, "partition", r.Partition, "offset", r.Offset, "error", err)
		ahead.failedAt[r.Partition] = time.Now()

		// Lower ranks may have waited for this scan, and get their turn now. If that leaves a member idle, the scan is
		// repeated, and the member then learns of the damage.
		switch {
		case mayHoldUpRanks:
			c.signal()
		case len(g.Spec.Ranks) > 0 && ahead.expectsDownload():
			// Idle members are about to get other records. The end of the download wakes the loop.
		case errors.Is(err, storage.ErrCorrupt) || errors.Is(err, batch.ErrCorrupt):
			c.reportCorrupt(r.Partition) // This ends the members that hold nothing and may read the partition.
		}
		return time.Now().Add(lookaheadRetry)
	}

	delete(ahead.failedAt, r.Partition)
	c.mu.Lock()
	if c.table.LowMemory && len(scanned) > lookaheadLowMemory {
		scanned = slices.Clone(scanned[:lookaheadLowMemory]) // The copy lets the large array be freed.
	}
	c.skipExpiredLocked(r, scanned, reasons)
	c.table.AddScanned(r, scanned)
	c.skipped.add(r, scanned, reasons)
	c.mu.Unlock()
	c.signal()
	return time.Time{}
}

// scanBytes returns how much a scan from r on should read.
func (c *coordinator) scanBytes(r lease.Record) int {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.table.IsOnlyUnscannedReplay(r) {
		return OneBatch
	}
	return lookaheadBytes
}

// skipExpiredLocked marks the expired records of a scan as skipped, unless their first delivery was in time. A settled
// record keeps its order key, because it may be replayed.
func (c *coordinator) skipExpiredLocked(from lease.Record, scanned []lease.Scanned, reasons []groupstate.SkipReason) {
	cursor, ok := c.options.Replica.View().Cursor(c.id, from.Partition)
	if !ok {
		return
	}

	for i := range scanned {
		if reasons[i] != groupstate.SkipExpired {
			continue
		}

		r := lease.Record{Partition: from.Partition, Offset: from.Offset + topic.Offset(i)}
		if !cursor.Redelivered(r.Offset) && !cursor.Settled(r.Offset) && !c.table.IsInProgress(r) {
			scanned[i] = lease.Scanned{Key: lease.Skipped}
		}
	}
}

// reportCorrupt ends the members that wait for a damaged partition and hold no records.
func (c *coordinator) reportCorrupt(id topic.PartitionID) {
	view := c.options.Replica.View()
	part, _ := view.Partition(id)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, m := range c.members {
		mayRead := c.allowedPartitions(m.Principal, view)
		if mayRead != nil && mayRead(id) && m.Window > 0 && !c.holdsLocked(m) {
			c.removeMemberLocked(m)
			m.Receiver.Ended(apierror.Corrupt(part.Topic))
		}
	}
}

// skipRemoved checks whether compaction has removed more consecutive records from r on than one scan covers. If so, it
// skips them all in one step, and returns true.
func (c *coordinator) skipRemoved(buf []byte, r lease.Record) bool {
	var b batch.Batch
	if _, err := batch.Parse(buf, &b); err != nil {
		return false // scanBatches reports the error.
	}

	removed := b.Removed.From(b.BaseOffset)
	count := uint32(min(removed.NextOut(r.Offset)-r.Offset, skipMax))
	if count < lookaheadRecords {
		return false
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	c.table.Skip(r, count)
	c.skipped.addRange(r, count, gapReason(&b))
	c.signal()
	return true
}

func (l *lookahead) cancel(log *tier.Log) {
	if l.waiter != nil {
		log.RemoveWaiter(l.waiter)
		l.waiter = nil
	}
}

// scanBatches returns one result for each offset in buf, starting at from, up to lookaheadRecords. reasons has the same
// length, and says why a record is to be skipped. An expired record gets only its reason here: skipExpiredLocked
// decides about it, because that needs the table.
func (c *coordinator) scanBatches(spec *protocol.GroupSpec, buf []byte, from lease.Record) (scanned []lease.Scanned,
	reasons []groupstate.SkipReason, err error) {
	view := c.options.Replica.View()
	part, ok := view.Partition(from.Partition)
	if !ok {
		return nil, nil, nil // its topic was deleted just now
	}
	t := view.TopicByIncarnation(part.Incarnation)
	var b batch.Batch

	// skipTo adds results for the offsets below at that have no record, and reports whether there is room for more.
	skipTo := func(at topic.Offset) bool {
		for len(scanned) < lookaheadRecords && from.Offset+topic.Offset(len(scanned)) < at {
			scanned = append(scanned, lease.Scanned{Key: lease.Skipped})
			reasons = append(reasons, gapReason(&b))
		}
		return len(scanned) < lookaheadRecords
	}

	now := c.options.Replica.LogTimeMs()
	readable := map[topic.Name]bool{}

	// filtersOf returns the filters that the leader may apply to a batch. Members can see which records it skips, so it
	// must not test the headers of a dead letter that none of them may read. Such a record is leased like one that
	// matches. If a member with the permission gets it later, the node of that member applies the filters.
	filtersOf := func(b *batch.Batch) []protocol.HeaderFilter {
		origin := topic.Name(deadLetterOrigin(b, part.Topic))
		if len(spec.Filters) == 0 || origin == "" {
			return spec.Filters
		}

		if _, known := readable[origin]; !known {
			readable[origin] = c.anyMemberMayRead(origin)
		}
		if !readable[origin] {
			return nil
		}
		return spec.Filters
	}

	// b is still the previous batch here, whose last offsets may have no records either.
	for skipTo(b.End()) && len(buf) > 0 {
		if buf, err = batch.Parse(buf, &b); err != nil {
			return nil, nil, err
		}

		filters := filtersOf(&b)
		err := b.Each(func(at topic.Offset, r *batch.Record, _ []byte) bool {
			reason := groupstate.SkipNone
			if b.Expired(r, now) {
				reason = groupstate.SkipExpired
			}

			switch {
			case !skipTo(at):
				return false
			case at < from.Offset:
				return true
			case !Matches(filters, r.Headers):
				reason = groupstate.SkipFiltered
				scanned = append(scanned, lease.Scanned{Key: lease.Skipped})
			case spec.Order == protocol.OrderKey && r.Key != nil:
				// After partitions were added, a publisher that has not noticed still uses the key's old partition.
				moved := len(t.AddedMs) > 0 && topic.PartitionFor(r.Key, t.PartitionsAt(b.TimeMs)) != part.Index
				key := c.table.OrderKeyOf(t.Incarnation, deadLetterOrigin(&b, part.Topic), r.Key)
				scanned = append(scanned, lease.Scanned{Key: key, Sequence: sequence(b.TimeMs, moved)})
			default:
				scanned = append(scanned, lease.Scanned{Key: lease.Unordered})
			}
			reasons = append(reasons, reason)
			return true
		})
		if err != nil {
			return nil, nil, err
		}
	}

	// The sequence orders records of different partitions by their append time. A partition is leased in the order of its
	// offsets, so a record would hold up a later one with a lower sequence. Each record therefore takes the lowest that
	// follows it. Records without a key keep 0.
	lowest := int64(math.MaxInt64)
	for i := len(scanned) - 1; i >= 0; i-- {
		if scanned[i].Sequence > 0 {
			lowest = min(lowest, scanned[i].Sequence)
			scanned[i].Sequence = lowest
		}
	}
	return scanned, reasons, nil
}

// deadLetterOrigin returns the topic that the dead letters of a batch came from, or "" for other records. Scheduled and
// restored records have an origin too, which is their own topic.
func deadLetterOrigin(b *batch.Batch, in topic.Name) string {
	if !b.IsDeadLetterIn(in) {
		return ""
	}
	return b.Origin.Topic
}

// anyMemberMayRead reports whether the policy lets one of the group's members consume a topic.
func (c *coordinator) anyMemberMayRead(name topic.Name) bool {
	current := c.options.Authority.Policy()

	c.mu.Lock()
	defer c.mu.Unlock()

	for _, m := range c.members {
		subject := current.For(string(m.Principal))
		if subject.DecideGroup(c.name).Allow && subject.Decide(policy.Consume, name).Allow {
			return true
		}
	}
	return false
}

// sequence orders the records of a topic by their append time. Within one millisecond, a record in the old partition of
// its key (moved) comes before a record in the new one.
func sequence(timeMs int64, moved bool) int64 {
	if moved {
		return 2 * timeMs
	}
	return 2*timeMs + 1
}

// Matches reports whether each filter matches one of the headers.
func Matches(filters []protocol.HeaderFilter, headers batch.Headers) bool {
	for _, f := range filters {
		if !slices.ContainsFunc(headers, func(h batch.Header) bool { return f.Matches(h.Name, h.Value) }) {
			return false
		}
	}
	return true
}
