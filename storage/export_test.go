package storage

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"runtime"
	"slices"

	"github.com/dgraph-io/badger/v4"

	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// Flush makes the log write everything queued and seal what was rotated, as Run would.
func (l *Log) Flush() error {
	for {
		if err := l.writeQueued(context.Background(), true); err != nil {
			l.fail(err)
			return err
		}
		select {
		case s := <-l.sealing:
			if err := l.sealOne(context.Background(), s); err != nil {
				return err
			}
		default:
			return nil
		}
	}
}

// SetValue puts a value under a key of the active database: what a damaged disk might give back.
func (l *Log) SetValue(p topic.PartitionID, base topic.Offset, value []byte) error {
	return l.change(func(wb *badger.WriteBatch) error { return wb.Set(key(p, base), value) })
}

// DeleteValue makes a gap.
func (l *Log) DeleteValue(p topic.PartitionID, base topic.Offset) error {
	return l.change(func(wb *badger.WriteBatch) error { return wb.Delete(key(p, base)) })
}

func (l *Log) change(do func(*badger.WriteBatch) error) error {
	wb := l.active.db.NewWriteBatchAt(timestamp)
	defer wb.Cancel()
	if err := do(wb); err != nil {
		return err
	}
	return wb.Flush()
}

// Values lists base offset and size of a partition's values in the active database.
func (l *Log) Values(p topic.PartitionID) (bases []topic.Offset, sizes []int) {
	txn := l.active.db.NewTransactionAt(timestamp, false)
	defer txn.Discard()
	it := txn.NewIterator(badger.IteratorOptions{Prefix: key(p, 0)[:8]})
	defer it.Close()
	for it.Rewind(); it.Valid(); it.Next() {
		bases = append(bases, baseOf(it.Item().Key()))
		sizes = append(sizes, int(it.Item().ValueSize()))
	}
	return bases, sizes
}

// TailBytes is the memory of all tails.
func (l *Log) TailBytes() int64 { return l.queue.tailBytes() }

// SegmentOptions are the options of a segment's database.
func SegmentOptions(dir string) badger.Options { return segmentOptions(dir, SegmentBytesDefault, nil) }

// WriteNewer replaces a file SEALED or MANIFEST by one of the next version.
func WriteNewer(name string) error {
	b, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	b = b[:len(b)-4]
	b[0]++
	return os.WriteFile(name, binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli)), 0o600)
}

// FindingsParse reads a SCRUB file.
func FindingsParse(b []byte) error { _, err := parseFindings(b); return err }

// SummaryBytes is a SEALED file without its checksum.
func SummaryBytes(summary *Summary) []byte {
	b := summary.append(nil)
	return b[:len(b)-4]
}

// ParseSummary reads a SEALED file.
func ParseSummary(b []byte) (*Summary, error) { return parseSummary(b) }

// CloseSealed closes the sealed segments, which unmaps their files: what is mapped stays in the page cache.
func (l *Log) CloseSealed() {
	for _, s := range l.set.segments() {
		s.closeIdle()
	}
}

// OpenSealed opens them.
func (l *Log) OpenSealed() error {
	for _, s := range l.set.segments() {
		if _, err := s.acquire(); err != nil {
			return err
		}
		s.release()
		s.bytesRead.Store(0)
	}
	return nil
}

// WriteRotation makes the log write everything queued, and leaves rotated segments unsealed until Flush.
func (l *Log) WriteRotation() error { return l.writeQueued(context.Background(), true) }

// KeepOpen bounds the sealed segments that stay open.
func (l *Log) KeepOpen(most int) { l.options.OpenSegments = most }

// Open counts the sealed segments that are open.
func (l *Log) Open() (n int) {
	for _, s := range l.set.segments() {
		if s.summary.Load() != nil && s.isOpen() {
			n++
		}
	}
	return n
}

// Layout returns the layout, after adding the segments that were sealed since, as the state machine would.
func (l *Log) Layout() plan.Layout {
	layout := l.replica().Layout
	for _, s := range l.committed() {
		if n := len(layout.Segments); n == 0 || layout.Segments[n-1].Last < s.First {
			layout.Segments = append(slices.Clip(layout.Segments), s.ID)
			layout.Generation = max(layout.Generation, s.Generation)
		}
	}
	l.SetLayout(layout)
	return layout
}

// ApplyMerge does what the state machine does with a merge. It does not carry it out.
func (l *Log) ApplyMerge(m *plan.Merge) error {
	layout, err := l.Layout().Merged(m)
	l.SetLayout(layout)
	return err
}

// Lead applies and carries out the merges that next plans, as a leader would.
func (l *Log) Lead(ctx context.Context, next func() *plan.Merge) error {
	l.Layout()
	l.Repairer.FindMissingRanges()
	for range 100 {
		if err := l.Compact(ctx); err != nil {
			return err
		}

		m := next()
		if m == nil {
			return nil
		}
		if err := l.ApplyMerge(m); err != nil {
			return err
		}
	}

	return errors.New("the merges never end")
}

// PlanRun plans the merge of the segments with the numbers first to last.
func (l *Log) PlanRun(first, last uint64) *plan.Merge {
	run := slices.DeleteFunc(slices.Clone(l.Layout().Segments), func(id plan.ID) bool {
		return id.First < first || id.Last > last
	})
	r := l.replica()
	return l.withLows(r, r.MergeOf(run))
}

// ReencodeManifest reads a file MANIFEST and writes it again.
func ReencodeManifest(b []byte) ([]byte, error) {
	var m manifest
	err := manifestFormat.parse(b, m.fields)
	return manifestFormat.append(nil, m.version, m.fields), err
}

// TailCapacity is how many batches fit into the memory of a partition's tail.
func (l *Log) TailCapacity(id topic.PartitionID) int { return cap(l.partition(id).tail) }

// Keeping plans as if retention deleted nothing soon.
func Keeping(next func(Expiring) *plan.Merge) func() *plan.Merge {
	return func() *plan.Merge { return next(nil) }
}

// Totals returns what the index says about the sealed segments, and what a walk through all extents says.
func (l *Log) Totals() (index, walk map[string]uint64) {
	index, walk = map[string]uint64{}, map[string]uint64{}
	for _, s := range sealedOf(l.set.segments()) {
		s.each(func(e Extent) {
			t, list, _ := l.index.partition(e.Partition)
			offsets, bytes := e.readable(l.parts.low(e.Partition))
			name := fmt.Sprint("partition ", e.Partition)
			index[name], walk[name], walk[s.name()] = t.bytes, walk[name]+bytes, walk[s.name()]+bytes
			if found, _ := findIn(list, e.Partition, e.Next-1); offsets > 0 && found != s {
				walk[name+" in "+s.name()] = 1
			}
		})

		l.index.usage(s)
		if s.summary.Load().Extents.Len() > 0 {
			index[s.name()] = l.index.usages[s].Live
		}
	}

	return index, walk
}

// MappedTimes returns the first append time of each extent as it is in a mapped file.
func (e Extents) MappedTimes() (ms []int64) {
	for i := 0; e.file != nil && i < len(e.list); i++ {
		ms = append(ms, e.list[i].FirstMs)
	}
	runtime.KeepAlive(e.file)
	return ms
}

// Opens returns how often the sealed segments were opened from now on.
func (l *Log) Opens() *int {
	n := new(int)
	for _, s := range sealedOf(l.set.segments()) {
		open := s.open
		s.open = func() (*badger.DB, error) { *n++; return open() }
	}
	return n
}
