package group

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/readbudget"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	// Limits of one LagReader: its reads, the bytes that it reads and unpacks, and its total wait for memory.
	lagReadsMax = 256
	lagBytesMax = 16 << 20
	lagWaitMax  = time.Second

	// Up to these limits, a reader for many groups goes on to read the first batch of each position.
	oldestReadsMax = 10_000
	oldestBytesMax = 64 << 20

	// lagCountBytes is the size of one read, and limits exact counting: after this many bytes of readable records,
	// each further offset counts as one record.
	lagCountBytes = 32 << 10

	// lagScansMax is how many scans a node remembers, at about 150 bytes each.
	lagScansMax = 32 << 10

	// lagRecount is the age at which a scan is repeated, because compaction may have removed counted records.
	lagRecount = time.Minute
)

// Lag is what a group has still to read in one partition. Only readable records count: not the end of a transaction,
// nor records that are aborted, held up by an open transaction, expired, compacted away or left out by a filter.
type Lag struct {
	Records  uint64
	Retries  uint64     // how many of the records have failed or were postponed
	OldestMs int64      // the log time of the oldest record; 0 if there is none, or if it was not read
	Origin   topic.Name // the topic from which the oldest record has come, if it has an origin and was read

	Expires   bool   // whether a record has a time to live, so that the lag can change while the state does not
	Skippable uint64 // the unreadable offsets before the oldest record, as far as they were read

	Failing    uint64 // how many of the records keep failing, as in countFailing; at least so many
	Lost       uint64 // as in groupstate.Cursor; of a Kafka group, the deleted records after its commit
	LostLately uint64 // as in state.View.LostLately; of a Kafka group, the same as Lost
	Overdue    uint64 // scheduled records that were due and could not be published; at least so many

	// Aged counts by rank the records that are no retries, in the partitions whose oldest record has waited for so long
	// that the group may be stalled. It is never changed, because copies share it.
	Aged map[int]uint64

	CommittedMs int64 // the log time of the last commit of a Kafka group
}

// Add adds the lag of another partition. Origin and Skippable stay as they are.
func (l *Lag) Add(part Lag) {
	l.Records += part.Records
	l.Retries += part.Retries
	if part.OldestMs != 0 && (l.OldestMs == 0 || part.OldestMs < l.OldestMs) {
		l.OldestMs = part.OldestMs
	}

	l.Expires = l.Expires || part.Expires

	l.Failing += part.Failing
	l.Lost += part.Lost
	l.LostLately += part.LostLately
	l.Overdue += part.Overdue
	l.CommittedMs = max(l.CommittedMs, part.CommittedMs)

	if len(part.Aged) > 0 {
		sum := maps.Clone(part.Aged)
		for rank, records := range l.Aged {
			sum[rank] += records
		}
		l.Aged = sum
	}
}

// noteAge sets Aged, if records other than retries wait and the oldest record is older than patience.
func (l *Lag) noteAge(rank int, nowMs int64, patience time.Duration) {
	if l.Records > l.Retries && l.OldestMs != 0 && nowMs-l.OldestMs >= patience.Milliseconds() {
		l.Aged = map[int]uint64{rank: l.Records - l.Retries}
	}
}

// LagReader measures lag in one view, and reads only a limited amount to do so. Each offset that it has not read counts
// as one record, and the next reader continues there. It is for use by one goroutine.
type LagReader struct {
	// ManyGroups lets the reader find the age of far more positions than it can count exactly.
	ManyGroups bool

	// Viewer is who gets the result. With the zero value, all filters apply.
	Viewer Viewer

	view   *state.View
	store  *tier.Log
	scans  *lagScans
	memory *readbudget.Reservation
	nowMs  int64

	reads, bytes int
	waited       time.Duration
}

// Viewer is an identity under one version of the policy. A filter applies only to records that it may read. Otherwise
// the lag would confirm its guess of a header.
type Viewer struct {
	Identity string
	Policy   uint64
	MayRead  func(topic.Name) bool
}

func (v *Viewer) mayRead(name topic.Name) bool { return v.MayRead == nil || v.MayRead(name) }

// filtersFor returns those filters of a group that apply to the records of a topic. g may be nil.
func (v *Viewer) filtersFor(g *groupstate.Group, name topic.Name) []protocol.HeaderFilter {
	if g == nil || len(g.Spec.Filters) == 0 || !v.mayRead(name) {
		return nil
	}
	return g.Spec.Filters
}

// LagReader returns a reader for one scrape or answer.
func (c *Coordinators) LagReader(view *state.View) *LagReader {
	memory := c.options.Reads.For("lag", readbudget.ReadBytes(lagCountBytes, view.LargestBatch()))
	return &LagReader{view: view, store: c.options.Store, scans: &c.lagScans, memory: memory,
		nowMs: c.options.Replica.LogTimeMs()}
}

// lagPosition is the position of a group in a partition, and the key of a remembered scan. Groups that read all records
// from the same offset on have the same position, and so share a scan.
type lagPosition struct {
	partition topic.PartitionID
	floor     topic.Offset
	group     *groupstate.Group // nil unless the group has filters, retries or settled records above floor
	settled   uint64            // the number of settled records above floor

	skipsLetters bool // whether the scan applies SkipsDeadLetter

	// These are those of the Viewer if the scan leaves records out, because the result then depends on its rights.
	identity string
	policy   uint64
}

// lagScan is the lag that was counted from a position up to the offset next.
type lagScan struct {
	// These fields are as in Lag.
	Records  uint64
	OldestMs int64
	Origin   topic.Name
	Expires  bool

	first, next topic.Offset // first is the offset of the oldest counted record, if there is one
	bytes       int          // the size of the batches with counted records
	recountMs   int64        // the log time from which a counted record may be gone
}

// lagScans remembers the last scans, so that a group that stands still costs few reads.
type lagScans struct {
	mu    sync.Mutex
	byKey map[lagPosition]lagScan // Guarded by mu.
}

func (l *lagScans) get(key lagPosition) lagScan {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.byKey[key]
}

func (l *lagScans) set(key lagPosition, s lagScan) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.byKey[key] = s

	// Evict arbitrary entries while there are too many.
	for other := range l.byKey {
		if len(l.byKey) <= lagScansMax {
			break
		}
		delete(l.byKey, other)
	}
}

// Native returns the lag of a group in a partition.
func (r *LagReader) Native(g *groupstate.Group, id topic.PartitionID) Lag {
	cursor, ok := r.view.Cursor(g.ID, id)
	if !ok {
		return Lag{}
	}

	// The rest of the cursor shows which records the filters have matched, and what became of them.
	p, _ := r.view.Partition(id)
	if len(r.Viewer.filtersFor(g, p.Topic)) < len(g.Spec.Filters) {
		return r.measure(lagPosition{partition: id}, &groupstate.Cursor{AckFloor: cursor.AckFloor})
	}

	at := lagPosition{partition: id, settled: cursor.SettledCount()}
	if at.settled > 0 || len(g.Spec.Filters) > 0 || cursor.MayHaveRetries() {
		at.group = g
	}
	if len(g.Spec.Filters) > 0 {
		at.identity = r.Viewer.Identity
		at.policy = r.Viewer.Policy
	}

	lag := r.measure(at, cursor)

	// Only a partition with dead letters needs a scan that knows the group's patterns, and the viewer's permissions.
	if lag.Origin != "" && lag.Origin != p.Topic {
		at.group = g
		at.skipsLetters = true
		at.identity = r.Viewer.Identity
		at.policy = r.Viewer.Policy
		lag = r.measure(at, cursor)
	}

	lag.Records += uint64(cursor.PendingReplayCount())
	lag.Retries = uint64(cursor.RetryCount())

	lag.Failing = countFailing(cursor)
	lag.Overdue = r.view.OverdueFor(id, countedMax)
	lag.noteAge(g.Spec.RankOf(p.Topic), r.nowMs, stalledAfter)

	lag.Lost = cursor.Lost
	if lag.Lost > 0 {
		lag.LostLately = r.view.LostLately(g.ID, id, r.nowMs)
	}
	return lag
}

// countedMax limits the retries and the scheduled records that one measurement looks at in a partition.
const countedMax = 1_000

// outageFailures is how many first failures count as an outage, if no later job of the partition has succeeded.
const outageFailures = 3

// countFailing counts the records that have failed more than once. First failures are normal in a busy group, so they
// count only in an outage.
func countFailing(cursor *groupstate.Cursor) (failing uint64) {
	var once uint64
	seen := 0
	for _, a := range cursor.Attempts() {
		switch {
		case PostponedByWorker(a):
		case a.Counted(a.Count) > 1:
			failing++
		default:
			once++
		}

		seen++
		if seen == countedMax {
			break
		}
	}

	if once >= outageFailures && cursor.SettledCount() == 0 {
		return failing + once
	}
	return failing
}

// Kafka returns the lag of a Kafka group behind one of its offsets.
func (r *LagReader) Kafka(o *groupstate.CommittedOffset) Lag {
	cursor := r.view.KafkaCursor(o)
	lag := r.measure(lagPosition{partition: o.Partition, settled: cursor.SettledCount()}, cursor)
	lag.CommittedMs = o.TimeMs()
	lag.noteAge(0, r.nowMs, kafkaStalledAfter)

	// A negative offset asks for the start or the end of the partition. A single missing offset is often the end of a
	// transaction, which some clients do not commit.
	p, _ := r.view.Partition(o.Partition)
	if lag.CommittedMs != 0 && o.Offset >= 0 && p.Low-o.Offset > 1 {
		lag.Lost = uint64(p.Low - o.Offset)
		lag.LostLately = lag.Lost
	}
	return lag
}

// measure returns the lag from a cursor to the end of a partition, or to its first open transaction. If the first
// records are on disk and the reader's limits allow, it counts them exactly, continuing the remembered scan of that
// position. It estimates the rest from offsets.
func (r *LagReader) measure(position lagPosition, cursor *groupstate.Cursor) Lag {
	p, _ := r.view.Partition(position.partition)
	end := r.view.Stable(position.partition)
	position.floor = max(cursor.AckFloor, p.Low)
	if position.floor >= end {
		return Lag{}
	}

	// The oldest record is in the bucket. A metric must not cause downloads, so its time is interpolated.
	if t := p.Tier; t != nil && position.floor < t.End {
		fraction := float64(position.floor-p.Low) / float64(t.End-p.Low)
		oldestMs := t.FirstMs + int64(fraction*float64(t.LastMs-t.FirstMs))
		return Lag{Records: cursor.Unsettled(position.floor, end), OldestMs: oldestMs}
	}

	known := r.scans.get(position)
	scan := known
	isRecount := false
	switch {
	case scan.next <= position.floor || scan.next > end: // There is no scan yet, or it was made with a later view.
		scan = lagScan{next: position.floor}
	case scan.Records > 0 && r.nowMs >= scan.recountMs && r.mayRead():
		// Counted records may be gone. There was no readable record before the first, so the recount starts there.
		scan = lagScan{next: scan.first}
		isRecount = true
	}

	for more := true; more && scan.next < end && scan.bytes < lagCountBytes && r.mayRead(); {
		more = r.read(&p, &scan, &position, cursor, lagCountBytes)
	}
	if r.ManyGroups && scan.Records == 0 && scan.next < end && !r.Exhausted() {
		r.read(&p, &scan, &position, cursor, 1) // A read returns at least one batch.
	}

	// A read fails if its records were deleted after the view was taken. The last scan still knows which ones expire.
	if isRecount && scan.next == known.first {
		scan = known
	}

	// count has noted the time of a batch without readable records. The next record may come much later.
	if scan.Records == 0 && scan.next >= end {
		scan.OldestMs = 0
	}
	if scan != known && scan.next > position.floor {
		r.scans.set(position, scan)
	}

	oldest := scan.next
	if scan.Records > 0 {
		oldest = scan.first
	}
	return Lag{Records: scan.Records + cursor.Unsettled(scan.next, end), OldestMs: scan.OldestMs, Origin: scan.Origin,
		Expires: scan.Expires, Skippable: cursor.Unsettled(position.floor, oldest)}
}

func (r *LagReader) mayRead() bool {
	return r.reads < lagReadsMax && r.bytes < lagBytesMax && r.waited < lagWaitMax
}

// Exhausted reports whether a reader with ManyGroups has stopped looking for the oldest records.
func (r *LagReader) Exhausted() bool {
	return r.reads >= oldestReadsMax || r.bytes >= oldestBytesMax || r.waited >= lagWaitMax
}

// reserve waits for the memory of one read. A scrape must not hang on a busy node, so the wait is short.
func (r *LagReader) reserve() bool {
	began := time.Now()
	ctx, cancel := context.WithTimeout(context.Background(), lagWaitMax-r.waited)
	defer cancel()

	acquired := r.memory.Acquire(ctx)
	r.waited += time.Since(began)
	return acquired
}

// read continues a scan by one read, and reports whether it got further. It drops errors, because the code that
// delivers the records reports them.
func (r *LagReader) read(p *topicstate.Partition, scan *lagScan, at *lagPosition, cursor *groupstate.Cursor,
	bytes int) bool {
	if !r.reserve() {
		return false
	}
	defer r.memory.Release()
	pooled := readBuffers.Get().(*[]byte)
	defer readBuffers.Put(pooled)

	from := scan.next
	rest, _, scanned, err := r.store.ReadLocal(r.view, p.ID, from, bytes, (*pooled)[:0])
	*pooled = rest
	r.reads++
	r.bytes += scanned

	// The first batch is counted even beyond the limit of bytes, so that every read makes progress.
	for b := new(batch.Batch); len(rest) > 0 && err == nil && (scan.next == from || r.bytes < lagBytesMax); {
		rest, err = batch.Parse(rest, b)
		switch {
		case err != nil:
		case at.skipsLetters && SkipsDeadLetter(&at.group.Spec, p.Topic, b) && r.Viewer.mayRead(topic.Name(b.Origin.Topic)):
			scan.next = b.End()
		default:
			err = r.count(b, scan, r.filtersOfBatch(at.group, p.Topic, b), cursor)
		}
	}
	return err == nil && scan.next > from
}

// filtersOfBatch is Viewer.filtersFor for one batch. A dead letter is readable only with the right on its origin.
func (r *LagReader) filtersOfBatch(g *groupstate.Group, name topic.Name, b *batch.Batch) []protocol.HeaderFilter {
	if b.Origin != nil && r.Viewer.filtersFor(g, topic.Name(b.Origin.Topic)) == nil {
		return nil
	}
	return r.Viewer.filtersFor(g, name)
}

// count adds to a scan those records of a batch that are readable: not settled, expired or filtered out. It unpacks
// them only if the batch has a TTL or there are filters.
func (r *LagReader) count(b *batch.Batch, scan *lagScan, filters []protocol.HeaderFilter,
	cursor *groupstate.Cursor) (err error) {
	before := scan.Records

	// Until a record is found, the time of this batch is the best estimate: no later record is older.
	if before == 0 {
		scan.OldestMs, scan.recountMs = b.TimeMs, r.nowMs+lagRecount.Milliseconds()
	}

	add := func(at topic.Offset, record *batch.Record, _ []byte) bool {
		if at < scan.next || cursor.Unsettled(at, at+1) == 0 {
			return true
		}

		// A record that was delivered in time is retried even after its TTL.
		expires := record.TTL > 0 && !cursor.Redelivered(at)
		scan.Expires = scan.Expires || expires
		expired := expires && b.Expired(record, r.nowMs)
		if expired || !Matches(filters, record.Headers) {
			return true
		}

		scan.Records++
		if scan.Records == 1 {
			scan.first = at
		}
		if scan.Records == 1 && b.Origin != nil {
			scan.Origin = topic.Name(b.Origin.Topic)
		}
		if expires {
			scan.recountMs = min(scan.recountMs, b.TimeMs+record.TTL.Milliseconds())
		}
		return true
	}

	// A few compressed bytes can hold many records, so the unpacked size counts towards the limit.
	if batch.IsCompressed(b.Records) {
		r.bytes += batch.UnpackedLen(b.Records)
	}

	if b.Len() > 0 && (b.MinTTLMs > 0 || len(filters) > 0) {
		err = b.Each(add)
	} else {
		offsets := b.Offsets()
		plain := new(batch.Record)
		for at := offsets.Next(); at < b.End(); at = offsets.Next() {
			add(at, plain, nil)
		}
	}

	if scan.Records > before {
		scan.bytes += len(b.Raw)
	}

	scan.next = b.End()
	return err
}
