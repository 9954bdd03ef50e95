package session

import (
	"cmp"
	"errors"
	"fmt"
	"math"

	"github.com/waxwing-mq/waxwing/internal/accept"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// Limits bound what clients can make the broker hold. docs/limits.md has the table: key, default,
// metric, code and test of each.
type Limits struct {
	RecordBytes int // one encoded record
	BatchBytes  int // the record blob of one PUBLISH
	KeyBytes    int
	HeaderBytes int // names and values of one record
	HeaderCount int

	Connections            int // of all clients together
	ConnectionsPerIdentity int
	ConnectsPerSecond      int // connections that one identity opens
	InFlightBytes          int // publishes of one identity that are not yet answered
	WindowBytes            int // the same per connection; beyond it the broker stops reading
	HandshakesAtOnce       int // of each port
	HandshakesPerSecond    int // of each port
	FailuresPerSecond      int // failed requests of one identity; beyond it the connections that fail are slowed down
	ChangesPerDay          int // lines that one identity without admin adds to the log of changes

	Subscriptions             int // of one connection
	PartitionsPerSubscription int
	Topics                    int
	Partitions                int // of all topics together

	MemoryBytes int // of the whole node; all identities together get parts of it. 0 = no limit.
}

// DefaultLimits are the limits of a broker that is not configured otherwise.
func DefaultLimits() Limits {
	b := batch.DefaultLimits()
	return Limits{
		RecordBytes:               b.RecordBytes,
		BatchBytes:                b.Bytes,
		KeyBytes:                  b.KeyBytes,
		HeaderBytes:               b.HeaderBytes,
		HeaderCount:               b.HeaderCount,
		Connections:               10_000,
		ConnectionsPerIdentity:    1_000,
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

// Problems lists the invalid limits, in key order.
func (l *Limits) Problems() []LimitProblem {
	var problems []LimitProblem
	for _, v := range []struct {
		key        string
		value, max int
	}{
		{"record_bytes", l.RecordBytes, protocol.RecordBytesMax},
		{"batch_bytes", l.BatchBytes, protocol.RecordBytesMax},
		{"key_bytes", l.KeyBytes, 64 << 10},
		{"header_bytes", l.HeaderBytes, 1 << 20},
		{"header_count", l.HeaderCount, 1024},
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
	} {
		if v.value < 1 || v.value > v.max {
			problems = append(problems, LimitProblem{"limits." + v.key, fmt.Sprintf("%d; it must be from 1 to %d", v.value,
				v.max)})
		}
	}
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
	return max(l.BatchBytes, 1<<20) + frameSlack
}

// RequestBytes is the largest request that the memory of the node allows, in any protocol.
func (l *Limits) RequestBytes() int { return cmp.Or(l.MemoryBytes/receivingPart, math.MaxInt) }

// Batch returns the limits of a record blob.
func (l *Limits) Batch() batch.Limits {
	return batch.Limits{RecordBytes: l.RecordBytes, KeyBytes: l.KeyBytes, HeaderBytes: l.HeaderBytes,
		HeaderCount: l.HeaderCount, Records: recordsMax, Bytes: l.BatchBytes}
}

// atomicBytes is what the parts of an atomic publish may hold together.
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
		KeyBytes: uint64(l.KeyBytes), HeaderBytes: uint64(l.HeaderBytes), HeaderCount: uint64(l.HeaderCount),
		BatchRecords: recordsMax, WindowBytes: uint64(l.WindowBytes), Subscriptions: uint64(l.Subscriptions),
	}
}
