package groupstate

import (
	"math"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// SettleOp says how a delivery ended. Values are stable for ever.
type SettleOp byte

// How deliveries end.
const (
	// SettleAck says that the records from Offset to Offset+Count-1 are done.
	SettleAck SettleOp = 1

	// SettleRetry says that delivery number Attempt of Count records has failed: the member refused them, let their lease
	// expire, or left. They are delivered again after DelayMs.
	SettleRetry SettleOp = 2

	// SettleDead says that one record must not be delivered again.
	SettleDead SettleOp = 3

	// SettleRelease ends the detached lease of one record. Its delivery does not count as an attempt. From cluster
	// version 4 on, the record no longer expires, unless Attempt is 0, which says that no worker has started it.
	SettleRelease SettleOp = 4

	// SettlePostpone is like SettleRetry, but the delivery does not count as an attempt. Only the command
	// SettleAndPostpone can have it.
	SettlePostpone SettleOp = 5
)

// Delays reports whether the records stay unsettled, and are delivered again after Settlement.DelayMs.
func (op SettleOp) Delays() bool { return op == SettleRetry || op == SettlePostpone }

// RetryReasonBytesMax returns the longest Settlement.Reason that all nodes can decode.
func (v *GroupView) RetryReasonBytesMax() int {
	if !v.Has(feature.LongReasons) {
		return 200
	}
	return field.ReasonBytesMax
}

// Settlement says how the deliveries of a range of records ended.
type Settlement struct {
	Op         SettleOp
	Partition  topic.PartitionID
	Offset     topic.Offset
	Count      uint32      // 1 for SettleDead
	Attempt    uint64      // number of the delivery, from 1; 0 for SettleAck
	DelayMs    uint64      // only for SettleRetry and SettlePostpone
	Reason     string      // only for SettleRetry and SettlePostpone
	DeadLetter *DeadLetter // only for SettleDead
	Skipped    SkipReason  // only for SettleAck in the command SettleSkipped
}

func (s *Settlement) fieldsUpTo(f *codec.Fields, lastOp SettleOp) {
	codec.UintMax(f, &s.Op, uint64(lastOp))
	codec.Uint(f, &s.Partition)
	codec.UintMax(f, &s.Offset, math.MaxInt64)
	codec.UintMax(f, &s.Count, settledAheadMax)
	codec.Uint(f, &s.Attempt)
	f.Require(s.Count > 0, codec.ErrCount)

	// The remaining fields depend on the operation.
	switch s.Op {
	case SettleAck:
	case SettleRelease:
		f.Require(s.Count == 1, codec.ErrCount)
	case SettleRetry, SettlePostpone:
		codec.UintMax(f, &s.DelayMs, DelayMsMax)
		f.Text(&s.Reason, field.ReasonBytesMax)
		f.Require(s.Count <= field.CountMax, codec.ErrCount) // A retry stores state for each record of its range.
	case SettleDead:
		if f.Reading() {
			s.DeadLetter = new(DeadLetter)
		}
		s.DeadLetter.Fields(f)
		f.Require(s.Count == 1, codec.ErrCount)
	default:
		f.Require(false, codec.ErrRange)
	}
}

// DeadLetter says why a record is dead and where its copy goes. The copy is appended to Target in the same entry.
// Without a target, or if Target is no longer in the group's dead-letter topic, the record is parked.
type DeadLetter struct {
	Reason  string
	Target  topic.PartitionID // 0 parks the record
	Info    batch.Info
	Origin  batch.Origin // Reason and Count are set by the machine
	Records []byte       // as batch.Scan accepts them
}

func (l *DeadLetter) Fields(f *codec.Fields) {
	f.Text(&l.Reason, field.ReasonBytesMax)
	codec.Uint(f, &l.Target)
	if l.Target == 0 {
		return
	}

	field.Info(f, &l.Info)
	codec.Uint(f, &l.Origin.Partition)
	codec.UintMax(f, &l.Origin.Offset, math.MaxInt64)
	codec.UintMax(f, &l.Origin.TimeMs, field.TimeMsMax)
	codec.Str(f, &l.Origin.Topic, topic.MaxBytes)
	codec.Str(f, &l.Origin.Publisher, field.PrincipalBytesMax)
	f.Fixed(l.Origin.SPKI[:])
	f.BinInPlace(&l.Records, math.MaxInt32)
	f.Require(len(l.Records) > 0, codec.ErrShort)
}

// Settle settles deliveries of a group. An invalid item refuses the whole command; an item that exceeds a limit is left
// out alone. Records that are settled stay settled, and deleted records and partitions are skipped.
type Settle struct {
	Group         topic.Name
	ID            topic.GroupID
	Resets        uint64
	By            string // principal of the member
	SPKI          [32]byte
	PolicyVersion uint64
	Items         []Settlement
}

func (c *Settle) Fields(f *codec.Fields) { c.fieldsUpTo(f, SettleRelease) }

// fieldsUpTo visits the fields of a kind of command that has the operations up to lastOp.
func (c *Settle) fieldsUpTo(f *codec.Fields, lastOp SettleOp) {
	codec.Str(f, &c.Group, topic.MaxBytes)
	codec.Uint(f, &c.ID)
	codec.Uint(f, &c.Resets)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
	f.Fixed(c.SPKI[:])
	codec.Uint(f, &c.PolicyVersion)
	codec.Packed(f, &c.Items, SettleItemsMax, func(s *Settlement, f *codec.Fields) { s.fieldsUpTo(f, lastOp) })
}

// SettleItemsMax is the most settlements of one command.
const SettleItemsMax = 10_000

// SettleAndPostpone is a Settle whose items may also have the operation SettlePostpone.
type SettleAndPostpone struct{ Settle }

func (c *SettleAndPostpone) Fields(f *codec.Fields) { c.fieldsUpTo(f, SettlePostpone) }

// SettleAndPostpone applies the command.
func (m *Machine) SettleAndPostpone(c *SettleAndPostpone, e *apply.Effects) apply.Result {
	return m.Settle(&c.Settle, e)
}

// Counted returns how many of the record's deliveries, up to the one with the given number, count as attempts. For the
// current delivery that is at least 1. For one that is over it can be too low, so that it never makes a record dead.
func (a Attempt) Counted(delivery uint64) uint64 { return delivery - min(a.Postponed, delivery) }

// WasPostponed reports whether a delivery is the last one that has ended, and was postponed.
func (a Attempt) WasPostponed(delivery uint64) bool { return a.LastPostponed && a.Count == delivery }
