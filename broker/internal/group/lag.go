package group

import (
	"context"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/readbudget"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tier"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	lagReads      = 256         // of one LagReader
	lagBytes      = 16 << 20    // that one LagReader reads and unpacks
	lagCountBytes = 32 << 10    // of one read. Behind so many bytes of readable records, each offset counts as a record
	lagScansMax   = 32 << 10    // that a node remembers, at 130 bytes each
	lagRecount    = time.Minute // after which compaction may have removed counted records
	lagPatience   = time.Second // that one LagReader waits for memory, all its reads together
)

// Lag is what a group has still to read in one partition. Only readable records count: not the end of a transaction,
// nor records that are aborted, held up by an open transaction, expired, compacted away or left out by a filter.
type Lag struct {
	Records  uint64
	OldestMs int64 // when the first was appended, in log time; 0 = there is none, or it was not read
}

// LagReader measures lag in one view, and reads a limited amount for that. Offsets that it does not get to count as
// records, and the next reader continues there. One goroutine uses it.
type LagReader struct {
	view   *state.View
	store  *tier.Log
	scans  *lagScans
	memory *readbudget.Reservation
	nowMs  int64

	reads, bytes int
	waited       time.Duration
}

// LagReader returns a reader for one scrape or answer.
func (c *Coordinators) LagReader(view *state.View) *LagReader {
	memory := c.options.Reads.For("lag", readbudget.ReadBytes(lagCountBytes, view.LargestBatch()))
	return &LagReader{view: view, store: c.options.Store, scans: &c.lagScans, memory: memory,
		nowMs: c.options.Replica.LogTimeMs()}
}

// lagPosition is where a group stands. Groups that read all records from the same offset on have the same one.
type lagPosition struct {
	partition topic.PartitionID
	floor     topic.Offset
	group     *state.Group // nil unless it has filters, or knows about single records
	settled   uint64       // above floor
}

// lagScan is what was found between a position and next.
type lagScan struct {
	Lag
	first, next topic.Offset // first is that of the oldest record, if there is one
	bytes       int          // of the batches with counted records
	recountMs   int64        // when a counted record may be gone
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
	for other := range l.byKey { // any one makes room
		if len(l.byKey) <= lagScansMax {
			break
		}
		delete(l.byKey, other)
	}
}

// Native returns the lag of a group in a partition.
func (r *LagReader) Native(g *state.Group, id topic.PartitionID) Lag {
	cursor, ok := r.view.Cursor(g.ID, id)
	if !ok {
		return Lag{}
	}
	at := lagPosition{partition: id, settled: cursor.SettledCount()}
	if at.settled > 0 || len(g.Spec.Filters) > 0 || cursor.Retries > 0 {
		at.group = g
	}
	lag := r.measure(at, cursor)
	lag.Records += uint64(cursor.PendingReplayCount())
	return lag
}

// Kafka returns the lag of a Kafka group behind one of its offsets.
func (r *LagReader) Kafka(o *state.CommittedOffset) Lag {
	return r.measure(lagPosition{partition: o.Partition}, &state.Cursor{AckFloor: o.Offset})
}

func (r *LagReader) measure(at lagPosition, cursor *state.Cursor) Lag {
	p, _ := r.view.Partition(at.partition)
	end := r.view.Stable(at.partition)
	at.floor = max(cursor.AckFloor, p.Low)
	if at.floor >= end {
		return Lag{}
	}
	if t := p.Tier; t != nil && at.floor < t.End { // a metric must not download, so the time is an estimate
		part := float64(at.floor-p.Low) / float64(t.End-p.Low)
		return Lag{Records: cursor.Unsettled(at.floor, end), OldestMs: t.FirstMs + int64(part*float64(t.LastMs-t.FirstMs))}
	}

	known := r.scans.get(at)
	s := known
	switch {
	case s.next <= at.floor || s.next > end: // another reader may have a later view
		s = lagScan{next: at.floor}
	case s.Records > 0 && r.nowMs >= s.recountMs && r.mayRead():
		s = lagScan{next: s.first}
	}

	for more := true; more && s.next < end && s.bytes < lagCountBytes && r.mayRead(); {
		more = r.read(&p, &s, at.group, cursor)
	}

	if s.Records == 0 && s.next >= end { // the next record may come much later
		s.OldestMs = 0
	}
	if s != known && s.next > at.floor {
		r.scans.set(at, s)
	}

	s.Records += cursor.Unsettled(s.next, end)
	return s.Lag
}

func (r *LagReader) mayRead() bool {
	return r.reads < lagReads && r.bytes < lagBytes && r.waited < lagPatience
}

// reserve waits for the memory of one read. A scrape must not hang on a busy node, so the wait is short.
func (r *LagReader) reserve() bool {
	began := time.Now()
	ctx, cancel := context.WithTimeout(context.Background(), lagPatience-r.waited)
	defer cancel()

	acquired := r.memory.Acquire(ctx)
	r.waited += time.Since(began)
	return acquired
}

// read continues a scan, and reports whether it got further. Damage is reported by those who deliver the records.
func (r *LagReader) read(p *state.Partition, s *lagScan, g *state.Group, cursor *state.Cursor) bool {
	if !r.reserve() {
		return false
	}
	defer r.memory.Release()
	pooled := readBuffers.Get().(*[]byte)
	defer readBuffers.Put(pooled)

	from := s.next
	rest, _, scanned, err := r.store.ReadLocal(r.view, p.ID, from, lagCountBytes, (*pooled)[:0])
	*pooled = rest
	r.reads++
	r.bytes += scanned
	for b := new(batch.Batch); len(rest) > 0 && err == nil && (s.next == from || r.bytes < lagBytes); {
		if rest, err = batch.Parse(rest, b); err == nil {
			err = r.count(b, s, g, cursor)
		}
	}
	return err == nil && s.next > from
}

// count adds the records of a batch to a scan. It unpacks them only if the header does not tell which are readable.
func (r *LagReader) count(b *batch.Batch, s *lagScan, g *state.Group, cursor *state.Cursor) (err error) {
	var filters []protocol.HeaderFilter
	if g != nil {
		filters = g.Spec.Filters
	}

	before := s.Records
	if before == 0 { // no record that is still to be found is older
		s.OldestMs, s.recountMs = b.TimeMs, r.nowMs+lagRecount.Milliseconds()
	}

	add := func(at topic.Offset, record *batch.Record, _ []byte) bool {
		expires := record.TTL > 0 && !cursor.Redelivered(at)
		if at < s.next || cursor.Unsettled(at, at+1) == 0 || expires && b.Expired(record, r.nowMs) ||
			!matches(filters, record.Headers) {
			return true
		}

		s.Records++
		if s.Records == 1 {
			s.first = at
		}
		if expires {
			s.recountMs = min(s.recountMs, b.TimeMs+record.TTL.Milliseconds())
		}
		return true
	}
	if batch.IsCompressed(b.Records) { // a few bytes can hold many records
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

	if s.Records > before {
		s.bytes += len(b.Raw)
	}

	s.next = b.End()
	return err
}
