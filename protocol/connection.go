package protocol

import (
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Kinds of messages in this file.
const (
	KindHello   Kind = 1 // response: KindWelcome or KindRefused
	KindWelcome Kind = 2
	KindRefused Kind = 3
	KindError   Kind = 4
	KindEvent   Kind = 5 // sent by the broker with request ID 0
	KindPing    Kind = 6 // sent by either side; response: KindPong
	KindPong    Kind = 7
	KindOK      Kind = 8
)

var connectionKinds = []kindInfo{
	kindOf[Hello]("HELLO"),
	kindOf[Welcome]("WELCOME"),
	kindOf[Refused]("REFUSED"),
	kindOf[Error]("ERROR"),
	kindOf[Event]("EVENT"),
	kindOf[Ping]("PING"),
	kindOf[Pong]("PONG"),
	kindOf[OK]("OK"),
}

// Version is the latest protocol version, which PROTOCOL.md describes.
const Version = 1

// FeatureZstd in HELLO says that the client reads compressed batches, and in WELCOME that it may send them.
const FeatureZstd = "zstd"

// FeatureZstdRuns in HELLO says that the client reads a Run whose records are a compressed blob.
const FeatureZstdRuns = "zstd_runs"

// FeatureShortBatches in HELLO says that the client reads short batches in DELIVER.
const FeatureShortBatches = "short_batches"

// FeatureWorker in HELLO says that the client runs jobs which it gets on another connection. It then publishes as a
// worker of each queue that its identity may consume.
const FeatureWorker = "worker"

// Hello is the client's first frame.
type Hello struct {
	Versions []uint64 // The protocol versions that the client supports, in order of preference.
	Client   string   // The name and version of the client program, for logs.
	Features []string // The features that the client offers. The broker ignores unknown ones.

	// Optional. A topic for WELCOME to describe. See "First record" in PROTOCOL.md.
	Topic string
}

func (*Hello) Kind() Kind { return KindHello }
func (m *Hello) fields(f *codec.Fields) {
	codec.List(f, &m.Versions, versionsMax, codec.Uint[uint64])
	f.Text(&m.Client, nameBytes)
	codec.List(f, &m.Features, featuresMax, feature)
	if !f.Missing() {
		codec.Str(f, &m.Topic, topic.MaxBytes)
	}
	trialField(f)
}

func feature(f *codec.Fields, v *string) { codec.Str(f, v, featureBytes) }

// Welcome accepts a connection. A client must not report that it is connected before this frame arrives.
type Welcome struct {
	Version uint64 // The protocol version that the broker selected.
	Node    string // The node ID.
	Cluster string // The cluster ID.

	// The leader's client address, or empty if it is unknown. Connecting there saves a hop.
	Leader string

	Broker    string // The broker's software version.
	Identity  string // The client's identity, as the broker sees it.
	Resumed   bool   // Whether the TLS session was resumed.
	ExpiresMs int64  // When the broker will close this connection, in Unix ms.
	PolicyVer uint64 // The current policy version.
	Limits    Limits
	Features  []string // The features that the broker accepted.
	Realm     string   // Reserved for the name of several clusters that act as one. Always empty.
	Cell      string   // Reserved for this cluster's name in its realm. Always empty.

	// Optional. The topic named in HELLO, or zeros if it does not exist or the client may not publish to it.
	Topic ResolvedTopic

	// Optional, together with `fences`. The cluster that has fenced this one, if any.
	ReplacedBy string

	// The statements to present to the clusters that this one replaces. See FENCE.
	Fences []Fence
}

func (*Welcome) Kind() Kind { return KindWelcome }
func (m *Welcome) fields(f *codec.Fields) {
	codec.Uint(f, &m.Version)
	codec.Str(f, &m.Node, nameBytes)
	codec.Str(f, &m.Cluster, nameBytes)
	codec.Str(f, &m.Leader, addressBytes)
	f.Text(&m.Broker, nameBytes)
	codec.Str(f, &m.Identity, identityBytes)
	f.Bool(&m.Resumed)
	f.Int(&m.ExpiresMs)
	codec.Uint(f, &m.PolicyVer)
	f.Struct(m.Limits.fields)
	codec.List(f, &m.Features, featuresMax, feature)
	codec.Str(f, &m.Realm, nameBytes)
	codec.Str(f, &m.Cell, nameBytes)

	// Older brokers do not send the following fields.
	if !f.Missing() {
		f.Struct(m.Topic.fields)
	}

	if !f.Missing() {
		codec.Str(f, &m.ReplacedBy, nameBytes)
		codec.Structs(f, &m.Fences, FencesMax, (*Fence).fields)
	}
	trialField(f)
}

// trialField sends the field that the build tag nextformats adds. Receivers ignore it, like any additional field.
func trialField(f *codec.Fields) {
	if format.Trial && !f.Reading() {
		codec.Str(f, new(format.TrialField), nameBytes)
	}
}

// Limits are the limits that a client must observe.
type Limits struct {
	FrameBytes uint64 // The largest frame that a client may send. The default is 8,454,144.

	// The largest blob of one batch. The default is 8,388,608, or less on a small node.
	BatchBytes uint64

	// The largest encoded record, with the same default. The cluster may enforce a lower limit if another node has less
	// memory.
	RecordBytes uint64

	BatchRecords uint64 // The maximum number of records in a batch: 65,535.

	// The maximum size of a connection's outstanding publishes. The default is 8,388,608.
	WindowBytes uint64

	Subscriptions uint64 // The maximum number of subscriptions per connection. The default is 256.
}

func (m *Limits) fields(f *codec.Fields) {
	codec.Uint(f, &m.FrameBytes)
	codec.Uint(f, &m.BatchBytes)
	codec.Uint(f, &m.RecordBytes)
	codec.Uint(f, &m.BatchRecords)
	codec.Uint(f, &m.WindowBytes)
	codec.Uint(f, &m.Subscriptions)
}

// Refused rejects a connection. The broker sends it instead of WELCOME, and then closes the connection.
type Refused struct {
	Code     Code
	Text     string // The cause and the remedy.
	Identity string // The identity that the broker saw, if any.
	Retry    bool   // As in ERROR.
}

func (*Refused) Kind() Kind { return KindRefused }
func (m *Refused) fields(f *codec.Fields) {
	codec.Uint(f, &m.Code)
	f.Text(&m.Text, textBytes)
	f.Text(&m.Identity, identityBytes)
	f.Bool(&m.Retry)
}

// Error reports that a request failed. It can be the response to any request.
type Error struct {
	Code     Code
	Outcome  Outcome
	Text     string // The cause and the remedy. The wording may change between releases.
	Incident string // With `internal`, an ID to look up in the broker's log.

	// With `denied`, the deciding rule. It is empty if no rule allows the request.
	Rule string

	Line      uint64 // With `denied`, the rule's line in the policy document, or 0.
	PolicyVer uint64 // With `denied`, the policy version that decided.

	// The index of the failed batch, name or item in the request, from 0. This field and all later ones are optional.
	Part uint32

	Next int64 // With `conflict` for a PUBLISH, the offset that the batch would receive.

	// Whether the same request may succeed after a pause. A client that does not know `code` relies on this field and
	// `outcome`.
	Retry bool

	// With `invalid` or `too_large` for a batch of several records, all records that the topic rejects. It is absent if no
	// single record is the cause, and from brokers up to 0.2.0.
	Refused []RefusedRecords
}

func (*Error) Kind() Kind { return KindError }
func (m *Error) fields(f *codec.Fields) {
	codec.Uint(f, &m.Code)
	codec.Uint(f, &m.Outcome)
	f.Text(&m.Text, textBytes)
	f.Text(&m.Incident, nameBytes)
	f.Text(&m.Rule, ruleBytes)
	codec.Uint(f, &m.Line)
	codec.Uint(f, &m.PolicyVer)
	if f.Missing() {
		return
	}

	codec.Uint(f, &m.Part)
	f.Int(&m.Next)
	f.Bool(&m.Retry)
	if f.Missing() || !f.Reading() && len(m.Refused) == 0 {
		return
	}

	codec.Structs(f, &m.Refused, reasonsMax, (*RefusedRecords).fields)
}

// Limits of Error.Refused.
const (
	reasonsMax        = 16
	positionsBytesMax = 8 << 10 // a bit for each record of the largest batch
)

// RefusedRecords identifies the records of a batch that are rejected for the same reason.
type RefusedRecords struct {
	Code Code
	Text string

	// A bitmap in which record i is bit i mod 8 of byte i / 8. Bit 0 is the lowest, and missing bytes are 0.
	Positions []byte
}

func (r *RefusedRecords) fields(f *codec.Fields) {
	codec.Uint(f, &r.Code)
	f.Text(&r.Text, textBytes)
	f.Bin(&r.Positions, positionsBytesMax)
}

// Add adds the record at a position of the batch, from 0.
func (r *RefusedRecords) Add(position uint32) {
	for len(r.Positions) <= int(position/8) {
		r.Positions = append(r.Positions, 0)
	}
	r.Positions[position/8] |= 1 << (position % 8)
}

// Has reports whether the record at a position of the batch is one of them.
func (r *RefusedRecords) Has(position uint32) bool {
	return int(position/8) < len(r.Positions) && r.Positions[position/8]&(1<<(position%8)) != 0
}

// EventType is the subject of an EVENT.
type EventType uint8

// Events.
const (
	// The client's certificate expires at `value`, in Unix ms.
	EventExpiring EventType = 1
	// The broker is about to close the connection. `code` and `text` give the reason.
	EventClosing EventType = 2
	// `text` is the leader's client address.
	EventLeader EventType = 3
	// The broker has ended `sub`. `code` and `text` give the reason.
	EventSubClosed EventType = 4
	// The partition's records below the offset `value` are gone.
	EventGap EventType = 5
	// The topic's incarnation `value` was deleted, and the partition has left `sub`.
	EventRecreated EventType = 6
	// Policy version `value` is in effect.
	EventPolicy EventType = 7
	// The partition has joined `sub`. `value` is the topic's incarnation.
	EventAssigned EventType = 8
	// The policy has removed the topic from `sub`.
	EventDenied EventType = 9
	// `value` new partitions are left out of `sub`. `text` names the limit.
	EventLimited EventType = 10
	// A quota or compaction is throttling publishes to `value` bytes per second. The event repeats about once a second,
	// and a client SHOULD NOT time out its publishes meanwhile.
	EventThrottled EventType = 11
	// The member `sub` MUST drop the records that it has not started, and respond with DEMAND.
	EventRecall EventType = 12
	// The broker is delaying the connection's requests, and has extended the leases of the member `sub` itself. It does so
	// for up to 5 minutes after the member last extended a record. A client SHOULD NOT abandon its work meanwhile merely
	// because SETTLE has no response.
	EventExtended EventType = 13
)

// Event is an unsolicited notification. A client ignores types that it does not know.
type Event struct {
	Type      EventType
	Sub       uint64 // The subscription, member or responder, or 0.
	Topic     string
	Partition uint32
	Value     uint64 // The meaning depends on `type`.
	Code      Code   // An error code, or 0.
	Text      string
	Retry     bool // With `closing` and `sub_closed`, as in ERROR.
}

func (*Event) Kind() Kind { return KindEvent }
func (m *Event) fields(f *codec.Fields) {
	codec.Uint(f, &m.Type)
	codec.Uint(f, &m.Sub)
	codec.Str(f, &m.Topic, topic.MaxBytes)
	codec.Uint(f, &m.Partition)
	codec.Uint(f, &m.Value)
	codec.Uint(f, &m.Code)
	f.Text(&m.Text, textBytes)
	f.Bool(&m.Retry)
}

// Ping requests a PONG with the same payload.
type Ping struct{ Payload uint64 }

func (*Ping) Kind() Kind               { return KindPing }
func (m *Ping) fields(f *codec.Fields) { codec.Uint(f, &m.Payload) }

// Pong is the response to PING, and echoes its payload.
type Pong struct{ Payload uint64 }

func (*Pong) Kind() Kind               { return KindPong }
func (m *Pong) fields(f *codec.Fields) { codec.Uint(f, &m.Payload) }

// OK is the response to requests that return no data.
type OK struct {
	Applied uint64 // The Raft index of the change, or 0 if nothing changed.
}

func (*OK) Kind() Kind               { return KindOK }
func (m *OK) fields(f *codec.Fields) { codec.Uint(f, &m.Applied) }
