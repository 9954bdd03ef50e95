package protocol

import (
	"time"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Kinds of messages in this file.
const (
	KindDemand  Kind = 87 // sent with request ID 0, also between nodes; no response
	KindConsume Kind = 88 // response: KindOK
	KindLeased  Kind = 89 // sent by the broker with request ID 0
	KindSettle  Kind = 90 // response: KindSettled
	KindSettled Kind = 91
)

var consumeKinds = []kindInfo{
	kindOf[Consume]("CONSUME"),
	kindOf[Demand]("DEMAND"),
	kindOf[Leased]("LEASED"),
	kindOf[Settle]("SETTLE"),
	kindOf[Settled]("SETTLED"),
}

// HeldRecord is a delivery that a member has not settled.
type HeldRecord struct {
	ID      uint64 // The partition ID.
	Offset  int64
	Attempt uint64 // The delivery number.
}

func (h *HeldRecord) fields(f *codec.Fields) {
	codec.Uint(f, &h.ID)
	f.Int(&h.Offset)
	codec.Uint(f, &h.Attempt)
}

// Consume joins a consumer group through any node. It requires `consume` on the group, and records are delivered only
// from topics on which the client also has `consume`. LEASED frames follow until UNSUBSCRIBE or a `sub_closed` event.
//
// To continue a membership on another connection, a client sends the same `member` and the records that it holds. A
// disconnected member keeps its records for 5 s unless it is revoked; they then go to other members, one at a time. A
// node that cannot reach the leader for 2.5 s disconnects members that use `buffers` and hold records, so that they can
// move to another node.
//
// After an election, the leader withholds unsettled records for 5 s, or until members have claimed all of them in
// `held`. Meanwhile it delivers newer records, unless the group has an order or `max_in_flight`. With priorities
// (`ranks`), it delivers only those of the highest priority.
//
// The leader ignores entries in `held` that it did not lease to this member. It accepts entries that a previous leader
// may have leased for 30 s after an election, or for 5 s in a paused group.
type Consume struct {
	Sub    uint64 // As in SUBSCRIBE.
	Group  string
	Member [16]byte     // The member ID, which the client chooses at random.
	Window uint32       // The maximum number of records that the member holds, from 1 to 10,000.
	Held   []HeldRecord // The records that the member holds.

	// The value from the last LEASED. If the member holds records and the group has been reset since, the request fails
	// with `conflict`: discard those records and send CONSUME again.
	Resets uint64

	After uint64

	// Must increase with each CONSUME of the member, so that an old connection cannot replace a new one.
	Epoch uint64

	// The member prefetches records, sends DEMAND and responds to `recall` events. Otherwise it receives its whole window,
	// and every record counts as started.
	Buffers bool
}

func (*Consume) Kind() Kind { return KindConsume }
func (m *Consume) fields(f *codec.Fields) {
	codec.Uint(f, &m.Sub)
	codec.Str(f, &m.Group, topic.MaxBytes)
	f.Fixed(m.Member[:])
	codec.Uint(f, &m.Window)
	codec.Structs(f, &m.Held, HeldMax, (*HeldRecord).fields)
	codec.Uint(f, &m.Resets)
	codec.Uint(f, &m.After)
	codec.Uint(f, &m.Epoch)
	f.Bool(&m.Buffers)
}

func (m *Consume) AfterIndex() uint64 { return m.After }

// Demand sets how many unsettled records a member with `buffers` receives. A fast member additionally receives about as
// many as it settled within ten round trips (50 ms to 1 s), up to its window. Without `has_held`, the frame can only
// raise `records`.
//
// The broker sends a `recall` event after each CONSUME and election, and when a record may have waited too long in the
// member's buffer. Delivery pauses until the member responds. The member MUST drop the records that it has not started,
// and respond to each such event with `has_held`. A dropped record may return with the same delivery number, so the
// member MUST NOT release it (op 5) afterwards.
type Demand struct {
	Sub     uint64 // As in CONSUME. Between nodes, it is the member's registration.
	Records uint32 // How many records the application wants to process concurrently.

	// Optional, together with `held`. Whether this frame responds to a `recall` event.
	HasHeld bool

	// The records that the application has started, unless they are known to be settled.
	Held []HeldRecord
}

func (*Demand) Kind() Kind { return KindDemand }
func (m *Demand) fields(f *codec.Fields) {
	codec.Uint(f, &m.Sub)
	codec.Uint(f, &m.Records)
	heldFields(f, &m.HasHeld, &m.Held)
}

// Leased delivers records to a member, which holds them until it settles them.
type Leased struct {
	Sub    uint64
	Resets uint64 // How many times the group has been reset.

	// The lease duration, counted from delivery. A client extends the lease (SETTLE, op 4) while the application is
	// processing a record.
	AckWaitMs uint64

	Runs []Run

	// Optional. Whether SETTLE accepts op 6, which it does from cluster version 2.
	CanPostpone bool
}

func (*Leased) Kind() Kind { return KindLeased }
func (m *Leased) fields(f *codec.Fields) {
	f.Uints(&m.Sub, &m.Resets, &m.AckWaitMs)
	codec.Structs(f, &m.Runs, RunsMax, (*Run).fields)
	if !f.Missing() {
		f.Bool(&m.CanPostpone)
	}
}

// RunsMax is how many runs a frame can have.
const RunsMax = 4096

// Run contains records of one batch with consecutive offsets.
type Run struct {
	Topic       string
	Partition   uint32
	Incarnation uint64
	ID          uint64 // The partition ID.
	Offset      int64  // The offset of the first record.
	Count       uint32
	Attempt     uint64   // The delivery number in a group, from 1. It is 0 in a subscription.
	TimeMs      int64    // The append time, in Unix ms.
	Publisher   string   // The publisher's identity, verified by the broker.
	SPKI        [32]byte // The SHA-256 of the publisher's public key.
	PolicyVer   uint64   // The policy version that allowed the publish.

	// Where the broker moved the records from. It has at most one entry, and none for direct publishes.
	Origin []Origin

	// A blob of `count` records. It is compressed only under the feature `zstd_runs`.
	Records []byte

	// Optional. How many earlier deliveries were postponed. A client shows `attempt - postponed` to the application, and
	// sends `attempt` to the broker.
	Postponed uint64
}

func (r *Run) fields(f *codec.Fields) {
	codec.Str(f, &r.Topic, topic.MaxBytes)
	codec.Uint(f, &r.Partition)
	f.Uints(&r.Incarnation, &r.ID)
	f.Int(&r.Offset)
	codec.Uint(f, &r.Count)
	codec.Uint(f, &r.Attempt)
	f.Int(&r.TimeMs)
	codec.Str(f, &r.Publisher, identityBytes)
	f.Fixed(r.SPKI[:])
	codec.Uint(f, &r.PolicyVer)
	codec.Structs(f, &r.Origin, originsMax, (*Origin).fields)
	f.Bin(&r.Records, leasedBytes)

	// Few runs have postponed records, so the others leave the field out.
	if r.Postponed > 0 || f.Reading() && !f.Missing() {
		codec.Uint(f, &r.Postponed)
	}
}

// Origin describes the source of records that the broker moved. A stored batch's header has the same fields.
type Origin struct {
	Topic     string
	Partition uint32
	Offset    int64
	TimeMs    int64 // The original append time, in Unix ms.
	Publisher string
	SPKI      [32]byte
	Reason    string // Why the record was moved.
	Count     uint64 // How many times it had been delivered.
}

func (o *Origin) fields(f *codec.Fields) {
	codec.Str(f, &o.Topic, topic.MaxBytes)
	codec.Uint(f, &o.Partition)
	f.Int(&o.Offset)
	f.Int(&o.TimeMs)
	codec.Str(f, &o.Publisher, identityBytes)
	f.Fixed(o.SPKI[:])
	f.Text(&o.Reason, deadReasonMax)
	codec.Uint(f, &o.Count)
}

// Ways to settle.
const (
	SettleAck      uint8 = 1 // the record is done
	SettleNack     uint8 = 2 // the delivery has failed
	SettleTerm     uint8 = 3 // the record is rejected, and becomes a dead record
	SettleExtend   uint8 = 4 // does not settle: restarts the lease
	SettleRelease  uint8 = 5 // returns the record at once, and this delivery does not count
	SettlePostpone uint8 = 6 // returns the record after a delay, and this delivery is no attempt
)

// ReasonUnstarted is the reason of a SettleRelease for a record that the program never got. Such a record can still
// expire. After any other release, the record has started, and its time to live no longer applies.
const ReasonUnstarted = "unstarted"

// PostponeMsMax is the longest delay of SettlePostpone: a year.
const PostponeMsMax = 365 * 24 * 3_600_000

// RejoinTime is how long a member keeps its records without a connection, and after an election.
const RejoinTime = 5 * time.Second

// Settlement ends or extends consecutive deliveries. `op` is one of these operations:
//
//   - 1, ack: the record is done.
//   - 2, nack: the delivery failed.
//   - 3, reject: the record becomes dead.
//   - 4, extend: the lease restarts. This is stale unless the member still holds the delivery, or the record was
//     deleted from a topic that is not a queue.
//   - 5, release: the record is redelivered immediately, and this delivery does not count. From cluster version 4, a
//     released record counts as started and does not expire. To return a record that the application never received,
//     give the reason `unstarted`, or omit it from `held`.
//   - 6, postpone: like nack, and the next delivery has the next number, but this one does not count toward
//     `max_deliver` or the backoff. This is stale once the delivery has counted as failed.
//
// Except for extend, an operation on a record that any member has acknowledged succeeds and changes nothing.
type Settlement struct {
	Op      uint8
	ID      uint64 // The partition ID.
	Offset  int64  // The offset of the first record.
	Count   uint32 // The number of consecutive records, at least 1.
	Attempt uint64 // The delivery number, which must be the same for all of them.

	// For nack, use `delay_ms` instead of the group's backoff. Postpone requires it.
	HasDelay bool

	DelayMs uint64 // The time until the next delivery, at most a year.

	// Why the record failed, is rejected or is postponed. For release, `unstarted` or empty. Between nodes, it also
	// explains an ack that skips records.
	Reason string
}

func (s *Settlement) fields(f *codec.Fields) {
	codec.Uint(f, &s.Op)
	codec.Uint(f, &s.ID)
	f.Int(&s.Offset)
	codec.Uint(f, &s.Count)
	codec.Uint(f, &s.Attempt)
	f.Bool(&s.HasDelay)
	codec.Uint(f, &s.DelayMs)
	f.Text(&s.Reason, ruleBytes)
}

// Settle ends or extends a member's deliveries. The broker responds with SETTLED once the result is committed, or with
// ERROR if it accepted nothing. After `limit`, however, some items may have been accepted. The other records are
// redelivered after 10 s without using an attempt, and that delay doubles with each refusal, up to a minute.
//
// Settling twice is not an error, and the first settlement wins, so a client resends the frame after a lost connection.
// A client SHOULD release the records whose handlers it interrupts before it sends UNSUBSCRIBE. A settlement counts
// even after the lease has expired or the leader has changed, unless it is stale for one of these reasons:
//
//   - The record has been delivered again.
//   - Nobody holds the record, and its delivery number is not `attempt`.
//   - The leader knows that another member held the record last.
//   - The member has lost the permission to consume the topic.
type Settle struct {
	Sub   uint64       // As in CONSUME.
	Items []Settlement // At most 10,000 records in total.
}

func (*Settle) Kind() Kind { return KindSettle }
func (m *Settle) fields(f *codec.Fields) {
	codec.Uint(f, &m.Sub)
	codec.Structs(f, &m.Items, SettlementsMax, (*Settlement).fields)
}

// Settled is the response to SETTLE.
type Settled struct {
	Applied uint64

	// The records whose settlement was stale, numbered from 0 across all items.
	Stale []uint64
}

func (*Settled) Kind() Kind { return KindSettled }
func (m *Settled) fields(f *codec.Fields) {
	codec.Uint(f, &m.Applied)
	codec.List(f, &m.Stale, SettledMax, codec.Uint[uint64])
}

// heldFields visits the list of held records at the end of Demand and Unsubscribe. Older programs do not send it.
func heldFields(f *codec.Fields, has *bool, held *[]HeldRecord) {
	if !f.Missing() {
		f.Bool(has)
		codec.Structs(f, held, HeldMax, (*HeldRecord).fields)
	}
}
