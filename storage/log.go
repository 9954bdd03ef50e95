package storage

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/internal/background"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/keyring"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// Errors of reads.
var (
	ErrCorrupt = errors.New("stored data is corrupt or missing")
	ErrTrimmed = errors.New("offset is below the partition's first record")
	ErrRange   = errors.New("offset is beyond the partition's end")
	ErrClosed  = errors.New("the log is closed, or the partition was dropped")
)

// Errors that Options.OnFatal is called with. ErrStuck is always wrapped together with ErrFailed.
var (
	ErrFailed = errors.New("the message store failed")
	ErrStuck  = errors.New("a database did not close in time: the disk fails or hangs")
)

// Batch is a stored batch (package batch) to append.
type Batch struct {
	Partition topic.PartitionID
	Base      topic.Offset
	Count     uint32
	Removed   uint32 // how many of the Count offsets have no record
	TimeMs    int64
	Raw       []byte // owned by the log after Append; must not change
	chunk     uint64 // the number of its chunk, while it is in a tail
}

// End returns the offset after the last record.
func (b *Batch) End() topic.Offset { return b.Base + topic.Offset(b.Count) }

// Defaults of Options.
const (
	TailBytesDefault    = 32 << 20
	QueueBytesDefault   = 128 << 20
	SegmentBytesDefault = 256 << 20
)

// SegmentBytesMin is the minimum size of a segment. In smaller ones, Badger's files of fixed size would take more space
// than the records.
const SegmentBytesMin = 1 << 20

// Options of a Log. The zero value of a field means its default.
type Options struct {
	Dir string // the log's folder; created if missing
	// SegmentBytes is the size at which the owner rotates segments; disk space is reserved accordingly. The default is
	// about a 64th of the disk, from 4 MiB to SegmentBytesDefault.
	SegmentBytes int64
	// GuardBytes is the free space below which publishes should be refused. The default is a tenth of the disk, but at
	// least three segments and GuardMin.
	GuardBytes          uint64
	ScrubBytesPerSecond int64         // read rate for checking sealed segments; default 32 MiB
	ScrubInterval       time.Duration // how often each sealed segment is checked; default 24 h

	// Replicated means that other nodes have the same segments. Damaged segments are then fetched from them (Repairs),
	// and do not prevent a start.
	Replicated bool

	Keys *keyring.Ring // segments are encrypted with the current key, and rewritten if it changes; may be nil

	OpenSegments int   // the most sealed segments that are open at a time
	MappedBytes  int64 // limits the total size of the open sealed segments; a single one may be larger
	IndexBytes   int64 // memory for the extents of sealed segments; further ones are in mapped files

	// SealAtOnce makes the writer wait until the sealing of a full segment has begun. That saves memory: each segment that
	// is queued for sealing takes 10 to 20 MiB.
	SealAtOnce bool

	TailBytes  int64 // memory for the newest batches, after they were written to Badger
	QueueBytes int64 // memory for batches that are not written to Badger yet; when it is full, Append waits
	Logger     *slog.Logger
	Registerer prometheus.Registerer
	OnFatal    func(error) // called when the database or the disk has failed; the process must end

	// FailIfFull makes a full disk fatal instead of waiting for space. It is for commands, which a person waits for.
	FailIfFull bool
}

// fitDisk creates the log's folder, and sets the defaults for its disk.
func (o *Options) fitDisk() error {
	if err := os.MkdirAll(filepath.Join(o.Dir, segmentsDir), 0o700); err != nil {
		return err
	}
	_, total, err := diskSpace(o.Dir)
	o.SegmentBytes = cmp.Or(o.SegmentBytes, segmentBytesFor(total, o.GuardBytes))
	o.setDefaults()
	return err
}

func (o *Options) setDefaults() {
	fill := func(v *int64, d int64) {
		if *v == 0 {
			*v = d
		}
	}

	fill(&o.SegmentBytes, SegmentBytesDefault)
	fill(&o.ScrubBytesPerSecond, ScrubBytesPerSecondDefault)
	if o.ScrubInterval == 0 {
		o.ScrubInterval = ScrubIntervalDefault
	}

	o.OpenSegments = cmp.Or(o.OpenSegments, OpenSegmentsDefault)
	fill(&o.MappedBytes, MappedBytesDefault)
	fill(&o.IndexBytes, IndexBytesDefault)
	fill(&o.TailBytes, TailBytesDefault)
	fill(&o.QueueBytes, QueueBytesDefault)
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.OnFatal == nil {
		o.OnFatal = func(error) {}
	}
}

// Log stores the batches of one raft log. Its methods can be called concurrently, except Append, Rotate,
// RestorePartition, Trim and DropPartition: only one goroutine at a time may call any of these.
type Log struct {
	Scrubber Scrubber // finds damage
	Repairer Repairer // replaces what is damaged or missing
	Importer Importer // takes segments in
	Exporter Exporter // gives segments out

	options   Options
	parts     partitionTable
	gone      partition // used for all dropped partitions
	set       set
	index     index
	extents   *extentStore
	opens     openSegments
	head      atomic.Pointer[Head]
	queue     queue
	metrics   metrics
	adapts    bool // the size of segments is the default, so they may end early; see EndsEarly
	scheduler *background.Scheduler
	failed    sync.Once
	space     sync.Mutex // held while a database is opened or closed, since each needs free disk space

	// Owned by the goroutine that appends.
	number    uint64       // the number of the segment that gets new batches
	from      uint64       // raft index of the first entry in it
	appending []*partition // a buffer that Append reuses

	// Owned by the writer.
	active *builder

	next      nextBuilder
	sealing   chan sealing
	ahead     chan *segment // unbuffered; the segment to read ahead
	swaps     chan *swap
	onSeal    func(Head)
	sealed    sealSignal
	compactor compactor
	pins      pins
	edits     edits
	disk      space

	compressor batch.Compressor // Guarded by compactor.mu.
}

// sealQueue is how many segments can wait to be sealed. When it is full, the writer waits and, once the queue of
// batches is full as well, Append waits, too.
const sealQueue = 2

// Open opens the sealed segments, deletes the unsealed ones, and starts a new segment. Unsealed data is never used,
// because the raft log has it.
func Open(o Options) (*Log, error) {
	// Badger calls log.Fatal on some damaged data, which must not end the process; see guarded.
	catchFatal()
	adapts := o.SegmentBytes == 0 // must be read before fitDisk fills in the default
	if err := o.fitDisk(); err != nil {
		return nil, fmt.Errorf("open storage: %w", err)
	}

	if o.SegmentBytes < SegmentBytesMin {
		return nil, fmt.Errorf("open storage: a segment size of %d bytes is too small; the minimum is %d",
			o.SegmentBytes, SegmentBytesMin)
	}

	l := newLog(o)
	l.sealing = make(chan sealing, sealQueue)
	l.swaps = make(chan *swap)
	l.onSeal = func(Head) {}
	l.adapts = adapts
	l.scheduler = background.New(runtime.GOMAXPROCS(0))
	l.pins.count = map[plan.ID]int{}

	// Without a queue the writer waits for the sealer, which saves the memory of the waiting segments.
	if o.SealAtOnce {
		l.sealing = make(chan sealing)
	}

	l.metrics = newMetrics(o.Registerer, l)
	l.gone.dropped = true
	l.queue.init(o.QueueBytes, o.TailBytes)
	l.ahead = make(chan *segment)
	l.compactor.signal = make(chan struct{}, 1)
	l.compactor.idle = make(chan struct{}, 1)

	if o.ScrubBytesPerSecond < ScrubBytesPerSecondMin {
		return nil, fmt.Errorf("open storage: a scrub rate of %d bytes per second is too low; the minimum is %d",
			o.ScrubBytesPerSecond, ScrubBytesPerSecondMin)
	}

	if err := l.load(); err != nil {
		// An I/O error counts as a failure of the store, as it would while the log runs.
		if errors.Is(err, syscall.EIO) && !errors.Is(err, ErrFailed) {
			err = fmt.Errorf("%w: %w", ErrFailed, err)
		}
		return nil, errors.Join(fmt.Errorf("open storage: %w", err), l.Close())
	}
	return l, nil
}

// newLog returns a log without segments or background work. That is enough to read the folder of a stopped log.
func newLog(o Options) *Log {
	l := &Log{options: o}
	l.Scrubber = Scrubber{log: l, signal: make(chan struct{}, 1), verifying: make(chan struct{}, 1)}
	l.Repairer = Repairer{log: l, signal: make(chan struct{}, 1)}
	l.Importer = Importer{log: l}
	l.Exporter = Exporter{log: l}

	l.options.setDefaults()
	l.extents = newExtentStore(&l.options)
	l.opens.options = &l.options
	l.index.set = &l.set
	l.index.parts = &l.parts
	l.index.totals = map[topic.PartitionID]*total{}
	return l
}

// OnSeal sets a function that is called after each segment was sealed, in order, before the next one is sealed. It can
// delete the part of the raft log that the segment replaces. Call OnSeal before Run.
func (l *Log) OnSeal(f func(Head)) { l.onSeal = f }

// Scheduler returns the scheduler that paces the background work of the log and of its owner.
func (l *Log) Scheduler() *background.Scheduler { return l.scheduler }

// fail reports the first fatal error. From then on Append fails, because it would wait for space forever.
func (l *Log) fail(err error) {
	l.failed.Do(func() {
		// Report the cause before closing the queue. Otherwise the errors of Append would be reported first.
		l.options.OnFatal(fmt.Errorf("%w: %w", ErrFailed, err))
		l.queue.close(fmt.Errorf("%w: the database failed: %w", ErrClosed, err))
	})
}

// Append appends committed batches, makes them readable, and wakes their waiters. It waits while too much is queued for
// Badger. An error means that the offsets are not consecutive or that the log is closed. The state machine and the log
// then disagree, and the node must stop.
func (l *Log) Append(bs []Batch) error {
	if len(bs) == 0 {
		return nil
	}

	if err := l.queue.wait(); err != nil {
		return err
	}

	// The partitions are looked up in a loop of their own, so that the processor can overlap the cache misses.
	l.appending = l.appending[:0]
	for i := range bs {
		l.appending = append(l.appending, l.partitionOrNew(bs[i].Partition))
	}

	// Even after an error, the batches before it are appended, so they are counted and their waiters are woken.
	waiters, bytes, err := l.queue.put(l.appending, bs)
	l.disk.taken.Add(bytes)
	l.scheduler.Appended(bytes)
	for _, w := range waiters {
		w.Wake()
	}
	return err
}

// Rotate ends the active segment after the batches appended so far, and starts the next one. The old segment is sealed
// in the background. The next segment starts with the raft entry after rotation.Point.
func (l *Log) Rotate(rotation Rotation) error {
	if rotation.Number != l.number {
		return fmt.Errorf("rotate segment %d: segment %d is active", rotation.Number, l.number)
	}
	if rotation.Point.Index < l.from {
		return fmt.Errorf("rotate segment %d at entry %d: it starts at entry %d",
			rotation.Number, rotation.Point.Index, l.from)
	}
	if err := l.queue.wait(); err != nil {
		return err
	}

	l.queue.putRotation(&queuedRotation{rotation, l.from})
	l.number++
	l.from = rotation.Point.Index + 1
	return nil
}

// partitionOrNew returns a partition. If necessary, it creates an empty one that starts at offset 0.
func (l *Log) partitionOrNew(id topic.PartitionID) *partition {
	if p := l.partition(id); p != nil {
		return p
	}

	// AddWaiter may create the same partition at the same time.
	slot := l.parts.slot(id)
	slot.CompareAndSwap(nil, &partition{id: id})
	l.index.lowMoved()
	return slot.Load()
}

// partition returns a partition, or nil if it never had a record.
func (l *Log) partition(id topic.PartitionID) *partition { return l.parts.get(id) }

// NextOffset returns the offset of the next record of a partition.
func (l *Log) NextOffset(id topic.PartitionID) topic.Offset {
	p := l.partition(id)
	if p == nil {
		return 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.end
}

// LowOffset returns the first readable offset of a partition. After an install it can be ahead of the checkpoint.
func (l *Log) LowOffset(id topic.PartitionID) (low topic.Offset) {
	if p := l.partition(id); p != nil {
		low, _ = p.bounds()
	}
	return low
}

// DropPartition deletes the records of a partition permanently. Readers get ErrClosed, and waiters are woken. The
// partition ID is never used again, and the log remembers it, so that late readers do not wait forever. The disk space
// is freed when the segments are deleted or merged.
func (l *Log) DropPartition(id topic.PartitionID) {
	old := l.parts.slot(id).Swap(&l.gone)
	l.index.lowMoved()
	if old == nil {
		return
	}

	for _, w := range old.drop() {
		w.Wake()
	}
	l.compactor.wake()
}

// Close closes the log. Run must have returned, and there must be no more readers.
func (l *Log) Close() error {
	l.queue.close(ErrClosed)
	errs := []error{l.releaseBuilders()}
	for _, s := range slices.Concat(l.set.segments(), l.pins.retired) {
		errs = append(errs, s.close())
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("close storage: %w", err)
	}
	return nil
}

// releaseBuilders frees the reserved space of the segments that will not be sealed.
func (l *Log) releaseBuilders() error {
	for len(l.sealing) > 0 {
		(<-l.sealing).builder.releaseSpace()
	}
	if l.active != nil {
		l.active.releaseSpace()
	}
	return l.next.close()
}
