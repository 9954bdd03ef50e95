package protocol

import (
	"math"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Kinds of messages in this file.
const (
	KindSubscribe   Kind = 24 // response: KindSubscribed
	KindSubscribed  Kind = 25
	KindDeliver     Kind = 26 // sent by the broker with request ID 0
	KindRecords     Kind = 30 // sent by the broker with request ID 0
	KindCredit      Kind = 27 // sent with request ID 0; no response
	KindUnsubscribe Kind = 28 // response: KindOK
)

var subscribeKinds = []kindInfo{
	kindOf[Subscribe]("SUBSCRIBE"),
	kindOf[Subscribed]("SUBSCRIBED"),
	kindOf[Deliver]("DELIVER"),
	kindOf[Records]("RECORDS"),
	kindOf[Credit]("CREDIT"),
	kindOf[Unsubscribe]("UNSUBSCRIBE"),
}

// AfterLinearizable as After requests a linearizable response, which reflects everything that was acknowledged to any
// client before the request arrived.
const AfterLinearizable = codec.SafeIntMax

// StartKind selects where a subscription or group starts.
type StartKind uint8

// Starts.
const (
	StartLatest   StartKind = 0 // new records only
	StartEarliest StartKind = 1 // the oldest record
	StartOffset   StartKind = 2 // the offset `value`, which requires exactly one partition
	StartTime     StartKind = 3 // the first record appended at or after `value`, in Unix ms
	StartTail     StartKind = 4 // the last `value` records of each partition
	StartAgo      StartKind = 5 // the first record appended at most `value` ms before the current log time
)

// Cursor is the position at which a subscription resumes in one partition.
type Cursor struct {
	Topic       string
	Partition   uint32
	Incarnation uint64
	Offset      int64 // The next record to deliver.
}

func (c *Cursor) fields(f *codec.Fields) {
	codec.Str(f, &c.Topic, topic.MaxBytes)
	codec.Uint(f, &c.Partition)
	codec.Uint(f, &c.Incarnation)
	f.Int(&c.Offset)
}

// Subscribe opens a subscription. It requires `subscribe` on everything that the patterns match. See
// "Subscriptions" in PROTOCOL.md.
type Subscribe struct {
	Sub           uint64   // Chosen by the client, and unique on its connection.
	Patterns      []string // At least one. Topics that do not exist yet join when they are created.
	Start         StartKind
	Value         int64    // The argument of `start`.
	CreditBytes   uint64   // The initial credit in bytes.
	CreditRecords uint64   // The initial credit in records.
	Cursors       []Cursor // The positions at which to resume. They override `start`.
	After         uint64
	HasPartition  bool   // Whether `only_partition` applies.
	OnlyPartition uint32 // Read only this partition of each topic.
}

func (*Subscribe) Kind() Kind { return KindSubscribe }
func (m *Subscribe) fields(f *codec.Fields) {
	codec.Uint(f, &m.Sub)
	codec.List(f, &m.Patterns, patternsMax, func(f *codec.Fields, v *string) { codec.Str(f, v, topic.MaxBytes) })
	codec.Uint(f, &m.Start)
	f.Int(&m.Value)
	codec.Uint(f, &m.CreditBytes)
	codec.Uint(f, &m.CreditRecords)
	codec.Structs(f, &m.Cursors, CursorsMax, (*Cursor).fields)
	codec.Uint(f, &m.After)
	f.Bool(&m.HasPartition)
	codec.Uint(f, &m.OnlyPartition)
}

func (m *Subscribe) AfterIndex() uint64 { return m.After }

// Assignment is one partition of a subscription.
type Assignment struct {
	Topic       string
	Partition   uint32
	Incarnation uint64
	Start       int64 // The first offset that will be delivered.
	End         int64 // The next offset to be written at the time of subscribing.
}

func (a *Assignment) fields(f *codec.Fields) {
	codec.Str(f, &a.Topic, topic.MaxBytes)
	codec.Uint(f, &a.Partition)
	codec.Uint(f, &a.Incarnation)
	f.Int(&a.Start)
	f.Int(&a.End)
}

// Subscribed is the response to SUBSCRIBE.
type Subscribed struct {
	Applied uint64

	// In no particular order. The partition limit applies only to a SUBSCRIBE without cursors. If a resumed subscription
	// has more partitions than fit into one frame, the rest follow as `assigned` events.
	Assignments []Assignment
}

func (*Subscribed) Kind() Kind { return KindSubscribed }
func (m *Subscribed) fields(f *codec.Fields) {
	codec.Uint(f, &m.Applied)
	codec.Structs(f, &m.Assignments, CursorsMax, (*Assignment).fields)
}

// Limits of Deliver.Publishers.
const (
	publishersMax     = 2048
	publisherBytesMax = 4096
)

// Deliver carries stored batches to a subscriber that does not use the feature `plain`.
type Deliver struct {
	Sub uint64

	// The log time at sending, in Unix ms. The client uses it to skip expired records.
	TimeMs int64

	Parts []DeliverPart // At least one, each for a different partition.

	// The table for restoring short batches. It is empty if the frame has none.
	Publishers [][]byte
}

func (*Deliver) Kind() Kind { return KindDeliver }
func (m *Deliver) fields(f *codec.Fields) {
	codec.Uint(f, &m.Sub)
	f.Int(&m.TimeMs)
	codec.ReusedStructs(f, &m.Parts, FramePartitionsMax, (*DeliverPart).fields)
	codec.List(f, &m.Publishers, publishersMax, func(f *codec.Fields, p *[]byte) { f.BinInPlace(p, publisherBytesMax) })
}

// DeliverPart contains whole stored batches of one partition, in order. The client skips records below the offset that
// it requested.
type DeliverPart struct {
	Topic       string
	Partition   uint32
	Incarnation uint64
	Next        int64  // The offset after the last record.
	End         int64  // The end of the partition, as far as the broker knows.
	Records     uint32 // The number of records charged against the credit.
	Batches     []byte // Concatenated stored batches.
}

func (p *DeliverPart) fields(f *codec.Fields) {
	codec.Str(f, &p.Topic, topic.MaxBytes)
	codec.Uint(f, &p.Partition)
	codec.Uint(f, &p.Incarnation)
	f.Int(&p.Next)
	f.Int(&p.End)
	codec.Uint(f, &p.Records)
	f.BinInPlace(&p.Batches, math.MaxInt32)
}

// Credit adds to a subscription's remaining credit. The broker ignores it if the subscription has ended.
type Credit struct {
	Sub     uint64
	Bytes   uint64
	Records uint64
}

func (*Credit) Kind() Kind { return KindCredit }
func (m *Credit) fields(f *codec.Fields) {
	codec.Uint(f, &m.Sub)
	codec.Uint(f, &m.Bytes)
	codec.Uint(f, &m.Records)
}

// Unsubscribe ends a subscription, group membership or responder. No delivery follows the response. The request also
// succeeds if the subscription has already ended.
type Unsubscribe struct {
	Sub uint64

	// Optional, together with `held`. Whether a leaving group member provides `held`.
	HasHeld bool

	// The records that the application received and has not settled. They count as deliveries, but if there are several,
	// none becomes dead before it has been delivered alone. The member's other records do not count as deliveries, and go
	// to other members immediately.
	Held []HeldRecord
}

func (*Unsubscribe) Kind() Kind { return KindUnsubscribe }
func (m *Unsubscribe) fields(f *codec.Fields) {
	codec.Uint(f, &m.Sub)
	heldFields(f, &m.HasHeld, &m.Held)
}

// FeaturePlain makes subscriptions send Records instead of Deliver.
const FeaturePlain = "plain"

// Records replaces DELIVER under the feature `plain`. It contains exactly the records to pass to the application: none
// is expired, removed, aborted or below the requested offset.
type Records struct {
	Sub   uint64
	Bytes uint64 // The frame's cost in byte credit.

	// The frame's cost in record credit, which can exceed the number of records in `runs`.
	Records uint64

	Runs      []Run      // May be empty.
	Positions []Position // Where each partition continues after these runs.
}

// Position is a subscription's progress in a partition.
type Position struct {
	Topic       string
	Partition   uint32
	Incarnation uint64
	Next        int64 // The next offset to read.
	End         int64 // The end of the partition, as far as the broker knows.
}

func (p *Position) fields(f *codec.Fields) {
	codec.Str(f, &p.Topic, topic.MaxBytes)
	codec.Uint(f, &p.Partition)
	codec.Uint(f, &p.Incarnation)
	f.Int(&p.Next)
	f.Int(&p.End)
}

func (*Records) Kind() Kind { return KindRecords }
func (m *Records) fields(f *codec.Fields) {
	f.Uints(&m.Sub, &m.Bytes, &m.Records)
	codec.Structs(f, &m.Runs, RunsMax, (*Run).fields)
	codec.Structs(f, &m.Positions, FramePartitionsMax, (*Position).fields)
}
