package session

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/identity/accept"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// Limits bound what clients can make the broker hold. docs/internals/limits.md has the table: key, default,
// metric, code and test of each.
type Limits struct {
	RecordBytes int // one encoded record
	BatchBytes  int // the record blob of one PUBLISH

	Connections            int // connections of all clients together
	ConnectionsPerIdentity int
	ConnectsPerSecond      int // connections that one identity opens
	InFlightBytes          int // publishes of one identity that are not yet answered
	WindowBytes            int // the same per connection; beyond it the broker stops reading
	HandshakesAtOnce       int // unfinished handshakes on each port
	HandshakesPerSecond    int // new handshakes on each port
	FailuresPerSecond      int // failed requests of one identity; beyond it the connections that fail are slowed down
	ChangesPerDay          int // lines that one identity without admin adds to the log of changes

	Subscriptions             int // streams of one connection
	PartitionsPerSubscription int
	Topics                    int
	Partitions                int // partitions of all topics together

	MemoryBytes int // The memory of the whole node, or 0 for no limit. See pools for the clients' part.
}

// DefaultLimits are the limits of a broker that is not configured otherwise.
func DefaultLimits() Limits {
	b := batch.DefaultLimits()
	return Limits{
		RecordBytes:               b.RecordBytes,
		BatchBytes:                b.Bytes,
		Connections:               10_000,
		ConnectionsPerIdentity:    5_000,
		ConnectsPerSecond:         1_000,
		InFlightBytes:             64 << 20,
		WindowBytes:               8 << 20,
		HandshakesAtOnce:          accept.AtOnceDefault,
		HandshakesPerSecond:       accept.PerSecondDefault,
		FailuresPerSecond:         100,
		ChangesPerDay:             10_000,
		Subscriptions:             256,
		PartitionsPerSubscription: 10_000,
		Topics:                    100_000,
		Partitions:                200_000,
	}
}

// UsualBatchBytes is a batch size that every node accepts, however little memory it has. Code that must reserve memory
// before it knows the size of a batch starts from this value.
const UsualBatchBytes = 1 << 20

// The least memory of a node: a fixed part, and room for some of the largest batches in each queue.
const (
	memoryFixedBytes = 192 << 20
	memoryBatches    = 64
)

// LeastMemory is the memory that a node with these limits needs.
func (l *Limits) LeastMemory() int {
	return memoryFixedBytes + memoryBatches*max(l.BatchBytes, UsualBatchBytes)
}

// batchBytesFor returns the largest batch that a node with this much memory can handle. A memory of 0 means no limit.
func batchBytesFor(memory int) int {
	return max((cmp.Or(memory, math.MaxInt)-memoryFixedBytes)/memoryBatches, UsualBatchBytes)
}

// Fitted lowers BatchBytes and RecordBytes to what the other limits allow. It changes only values that are still the
// defaults.
func (l Limits) Fitted() Limits {
	initial := batch.DefaultLimits()
	if l.BatchBytes == initial.Bytes {
		l.BatchBytes = min(l.BatchBytes, max(l.WindowBytes, UsualBatchBytes), batchBytesFor(l.MemoryBytes))
	}
	if l.RecordBytes == initial.RecordBytes {
		l.RecordBytes = min(l.RecordBytes, l.BatchBytes)
	}
	return l
}

// LimitProblem describes an invalid limit.
type LimitProblem struct {
	Key  string // "limits.topics"
	Text string // the value, and what it may be
}

// Check reports all invalid limits at once.
func (l *Limits) Check() error {
	var errs []error
	for _, f := range l.Problems() {
		errs = append(errs, fmt.Errorf("%s: %s", f.Key, f.Text))
	}
	return errors.Join(errs...)
}

// limitRange is a setting, with its value and the highest valid one.
type limitRange struct {
	key        string
	value, max int
}

func (l *Limits) ranges() []limitRange {
	return []limitRange{
		{"record_bytes", l.RecordBytes, protocol.RecordBytesMax},
		{"batch_bytes", l.BatchBytes, protocol.RecordBytesMax},
		{"connections", l.Connections, 1_000_000},
		{"connections_per_identity", l.ConnectionsPerIdentity, 1_000_000},
		{"connects_per_second", l.ConnectsPerSecond, 1_000_000},
		{"in_flight_bytes", l.InFlightBytes, math.MaxInt32},
		{"window_bytes", l.WindowBytes, math.MaxInt32},
		{"handshakes_at_once", l.HandshakesAtOnce, 100_000},
		{"handshakes_per_second", l.HandshakesPerSecond, 1_000_000},
		{"failures_per_second", l.FailuresPerSecond, 1_000_000},
		{"changes_per_day", l.ChangesPerDay, 100_000_000},
		{"subscriptions", l.Subscriptions, 100_000},
		{"partitions_per_subscription", l.PartitionsPerSubscription, protocol.CursorsMax},
		{"topics", l.Topics, 1_000_000},
		{"partitions", l.Partitions, 10_000_000},
	}
}

// ConnectionsMax returns how many connections the memory allows: four for each MiB, and half of them for one identity.
func (l *Limits) ConnectionsMax() (all, each int) {
	if l.MemoryBytes == 0 {
		return math.MaxInt, math.MaxInt
	}

	all = l.MemoryBytes / (256 << 10)
	return all, all / 2
}

// reached returns the error for the setting with this key. remedy is what the client can do. The error advises raising
// the setting only if that would help.
func (l *Limits) reached(key, remedy string) *apierror.Error {
	ranges := l.ranges()
	limit := ranges[slices.IndexFunc(ranges, func(r limitRange) bool { return r.key == key })]
	all, each := l.ConnectionsMax()

	switch {
	case limit.value >= limit.max:
		// The operator can do nothing.
	case key == "connections" && limit.value >= all, key == "connections_per_identity" && limit.value >= each:
		remedy += ", or ask the operator to give the node more memory"
	default:
		remedy += ", or ask the operator to raise the limit"
	}

	text := fmt.Sprintf("the limit limits.%s (%d) is reached; %s", key, limit.value, remedy)
	return apierror.New(protocol.CodeLimit, text).WithLimit(key)
}

// Problems lists the limits that are out of range, and then those that contradict each other.
func (l *Limits) Problems() []LimitProblem {
	var problems []LimitProblem
	for _, v := range l.ranges() {
		if v.value < 1 || v.value > v.max {
			problems = append(problems, LimitProblem{"limits." + v.key, fmt.Sprintf("%d; it must be from 1 to %d", v.value,
				v.max)})
		}
	}

	// Compare the values that will be in force, so that an operator who lowers one limit is not blamed for the defaults of
	// others.
	l = new(l.Fitted())
	if l.BatchBytes < l.RecordBytes {
		problems = append(problems, LimitProblem{"limits.batch_bytes",
			fmt.Sprintf("%d is below limits.record_bytes (%d), but a batch must have space for one record",
				l.BatchBytes,
				l.RecordBytes)})
	}

	if l.WindowBytes < l.BatchBytes || l.InFlightBytes < l.WindowBytes {
		problems = append(problems, LimitProblem{"limits.window_bytes",
			fmt.Sprintf("%d; it must be between limits.batch_bytes (%d) and limits.in_flight_bytes (%d)",
				l.WindowBytes, l.BatchBytes, l.InFlightBytes)})
	}
	return problems
}

// frameSlack is what a frame may hold besides a batch.
const frameSlack = 64 << 10

// FrameBytes is the largest frame: a maximal batch, or a control message.
func (l *Limits) FrameBytes() int {
	return max(l.BatchBytes, UsualBatchBytes) + frameSlack
}

// RequestBytes is the largest request that the memory of the node allows, in any protocol.
func (l *Limits) RequestBytes() int { return cmp.Or(l.MemoryBytes/receivingDivisor, math.MaxInt) }

// Batch returns the limits of a record blob.
func (l *Limits) Batch() batch.Limits {
	return batch.Limits{RecordBytes: l.RecordBytes, Records: recordsMax, Bytes: l.BatchBytes}
}

// Headers is how many headers a record may have.
func (l *Limits) Headers() int { return new(l.Batch()).Headers() }

// atomicBytes is the limit for all batches of an atomic publish together.
func (l *Limits) atomicBytes() int {
	w := l.Wire()
	return w.AtomicBytes()
}

// recordsMax is the format's own limit on records of a batch.
const recordsMax = 65535

// Wire returns the limits as sent in WELCOME.
func (l *Limits) Wire() protocol.Limits {
	return protocol.Limits{
		FrameBytes: uint64(l.FrameBytes()), BatchBytes: uint64(l.BatchBytes), RecordBytes: uint64(l.RecordBytes),
		BatchRecords: recordsMax, WindowBytes: uint64(l.WindowBytes), Subscriptions: uint64(l.Subscriptions),
	}
}

// ProduceBytes limits the records of a Kafka batch. It is more than BatchBytes, because records grow when they are
// converted, and some clients limit only the compressed size.
func (l *Limits) ProduceBytes() int {
	return max(l.BatchBytes, min(16*l.BatchBytes, l.InFlightBytes/2, protocol.RecordBytesMax))
}
