package backlog

import (
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

const (
	measureEvery = 250 * time.Millisecond

	// A partition is measured for at most a tenth of the time. A quick measurement is still repeated before a refusal.
	measureTimeDivisor = 10
	quickMeasurement   = time.Millisecond

	// The bytes that one measurement reads: for a publish, and for a report, which may cover many queues.
	admitReadBytes  = 16 << 20
	reportReadBytes = 256 << 10

	// readersMax limits the measurements that read at once. Each holds one read and one unpacked batch.
	readersMax = 2
)

// Unlimited is the factor with which Admit never refuses.
const Unlimited = math.MaxFloat64

// Meter knows how full the queues are. It measures when it is asked. Many goroutines may use it.
type Meter struct {
	view    func() *state.View
	nowMs   func() int64 // log time
	log     *storage.Log
	readers chan struct{}
	survey  survey

	mu         sync.Mutex
	partitions map[topic.PartitionID]*partition // Guarded by mu.
	sweepAt    int                              // Guarded by mu. At this size, deleted partitions are forgotten.
}

// NewMeter returns a meter for the state and the storage of one node. nowMs returns the log time.
func NewMeter(view func() *state.View, nowMs func() int64, log *storage.Log) *Meter {
	return &Meter{view: view, nowMs: nowMs, log: log, readers: make(chan struct{}, readersMax),
		partitions: map[topic.PartitionID]*partition{}}
}

// partition is the last measurement of a partition, and the batches that it does not include.
type partition struct {
	deciding sync.Mutex // Held for a whole decision, which may read from the disk. It comes before mu.
	// Guarded by deciding.
	topic     *topicstate.Topic
	measured  Size
	pieces    []Piece
	next      topic.Offset
	at        time.Time
	took      time.Duration
	changedAt time.Time // when measured last changed
	overflow

	mu sync.Mutex // Never held for long, because the goroutine that responds to all publishers takes it.
	// Guarded by mu. index is written under both locks.
	index      uint64   // the last Raft entry that measured includes
	unmeasured Size     // the sum of the open tickets and of committed
	committed  []commit // the tickets that have ended after index
}

type commit struct {
	size  Size
	index uint64
}

// Ticket is the room for one admitted batch.
type Ticket struct {
	partition *partition
	size      Size
}

// Refusal says why a partition has no room.
type Refusal struct {
	Setting string // "max_records" or "max_bytes"

	// IsStored is false if the limit is reached only together with batches that are still on their way.
	IsStored bool

	// Unchanged is how long the backlog has had its size.
	Unchanged time.Duration
}

// HasLimit reports whether a topic is a queue with max_records or max_bytes.
func HasLimit(t *topicstate.Topic) bool {
	return t.Spec.Queue && (t.Spec.MaxRecords > 0 || t.Spec.MaxBytes > 0)
}

// Admit takes room for a batch of any size, if the partition is below its limits times factor. Otherwise it returns a
// refusal. The caller must end the ticket.
func (m *Meter) Admit(t *topicstate.Topic, id topic.PartitionID, size Size, factor float64) (Ticket, *Refusal) {
	p := m.partition(id)
	p.deciding.Lock()
	defer p.deciding.Unlock()

	m.refresh(p, t, id, factor)
	return p.take(t, size, factor)
}

// refresh measures a partition again if that could change a decision. The caller holds p.deciding.
func (m *Meter) refresh(p *partition, t *topicstate.Topic, id topic.PartitionID, factor float64) {
	view := m.view()
	unmeasured := p.unmeasuredSize()
	isFull := reached(t, p.measured.plus(unmeasured), factor) != ""
	mayHaveRoom := isFull && view.Applied() != p.index

	// Other nodes publish, too, and so do schedules and dead letters.
	hasGrown := view.NextOffset(id) > p.next+topic.Offset(unmeasured.Records)

	if p.isStale(t) || mayHaveRoom && p.took < quickMeasurement || (mayHaveRoom || hasGrown) && p.hasRested() {
		m.measure(p, view, t, id, admitReadBytes)
	}
}

// take returns a ticket or a refusal. The caller holds p.deciding.
func (p *partition) take(t *topicstate.Topic, size Size, factor float64) (Ticket, *Refusal) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if setting := reached(t, p.measured.plus(p.unmeasured), factor); setting != "" {
		isStored := reached(t, p.measured, factor) != ""
		return Ticket{}, &Refusal{Setting: setting, IsStored: isStored, Unchanged: time.Since(p.changedAt)}
	}

	p.unmeasured = p.unmeasured.plus(size)
	return Ticket{p, size}, nil
}

// End says that the batch has its outcome. index is that of its Raft entry, or 0 if it has none. End does not block.
func (t Ticket) End(index uint64) {
	p := t.partition
	p.mu.Lock()
	defer p.mu.Unlock()

	// A follower learns the outcome before it has applied the entry, so the batch counts until a measurement has it.
	if index > p.index {
		p.committed = append(p.committed, commit{t.size, index})
		return
	}
	p.unmeasured = p.unmeasured.minus(t.size)
}

// FullPercent returns how much of a limit the fullest partition of a queue uses. It is 0 unless HasLimit is true, and
// can exceed 100.
func (m *Meter) FullPercent(t *topicstate.Topic) (percent uint32) {
	if !HasLimit(t) {
		return 0
	}

	for _, id := range t.Partitions {
		p := m.partition(id)
		p.deciding.Lock()
		if view := m.view(); p.isStale(t) || view.Applied() != p.index && p.took < quickMeasurement {
			m.measure(p, view, t, id, reportReadBytes)
		}
		percent = max(percent, percentOf(t, p.measured))
		p.deciding.Unlock()
	}

	return percent
}

func (m *Meter) partition(id topic.PartitionID) *partition {
	m.mu.Lock()
	defer m.mu.Unlock()

	if p := m.partitions[id]; p != nil {
		return p
	}

	if len(m.partitions) >= m.sweepAt {
		view := m.view()
		maps.DeleteFunc(m.partitions, func(id topic.PartitionID, _ *partition) bool {
			_, exists := view.Partition(id)
			return !exists
		})
		m.sweepAt = 2 * len(m.partitions)
	}

	m.partitions[id] = &partition{}
	return m.partitions[id]
}

// measure counts the backlog of a partition. The caller holds p.deciding.
func (m *Meter) measure(p *partition, view *state.View, t *topicstate.Topic, id topic.PartitionID, readsMax int) {
	began := time.Now()
	queue := view.Queue(t)
	ranges := queue.Backlog(id)

	var size Size
	for _, r := range ranges {
		size.Records += uint64(r.End - r.From)
	}

	// Offsets are an upper bound for records, so a queue that is far from max_records needs no read.
	if t.Spec.MaxBytes > 0 || percentOf(t, size) >= protocol.NearlyFullPercent {
		c := count{readsMax: readsMax, known: p.pieces, countsBytes: t.Spec.MaxBytes > 0,
			reader: &Reader{Log: m.log, View: view, Partition: id, redelivered: queue.Redelivered(id), nowMs: m.nowMs()}}

		m.readers <- struct{}{}
		for _, r := range ranges {
			c.add(r)
		}
		<-m.readers

		size = c.total
		p.pieces = c.pieces
	}

	if size != p.measured {
		p.changedAt = began
	}
	if fullness(t, size.plus(p.unmeasuredSize())) < 1 || p.topic != t {
		p.overflow = overflow{}
	} else if began.Sub(p.at) > overflowIdleMax {
		p.ceiling = 0
	}

	p.topic = t
	p.measured = size
	p.next = view.NextOffset(id)
	p.at = time.Now()
	p.took = p.at.Sub(began)
	p.forgetCommits(view.Applied())
}

// forgetCommits drops the batches that a measurement at a Raft index includes.
func (p *partition) forgetCommits(index uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.index = index
	p.committed = slices.DeleteFunc(p.committed, func(c commit) bool {
		if c.index <= index {
			p.unmeasured = p.unmeasured.minus(c.size)
		}
		return c.index <= index
	})
}

func (p *partition) unmeasuredSize() Size {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.unmeasured
}

// isStale reports whether the settings have changed, or enough time has passed for jobs to expire.
func (p *partition) isStale(t *topicstate.Topic) bool {
	return p.topic != t || time.Since(p.at) >= measureEvery && p.hasRested()
}

func (p *partition) hasRested() bool { return time.Since(p.at) >= measureTimeDivisor*p.took }

// reached returns the setting whose value times factor a size has reached, or "".
func reached(t *topicstate.Topic, size Size, factor float64) string {
	switch {
	case t.Spec.MaxRecords > 0 && float64(size.Records) >= factor*float64(t.Spec.MaxRecords):
		return "max_records"
	case t.Spec.MaxBytes > 0 && float64(size.Bytes) >= factor*float64(t.Spec.MaxBytes):
		return "max_bytes"
	}
	return ""
}

func percentOf(t *topicstate.Topic, size Size) uint32 {
	var percent uint64
	if t.Spec.MaxRecords > 0 {
		percent = 100 * size.Records / t.Spec.MaxRecords
	}
	if t.Spec.MaxBytes > 0 {
		percent = max(percent, 100*size.Bytes/t.Spec.MaxBytes)
	}
	return uint32(min(percent, math.MaxUint32))
}
