package protocol

import (
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Kinds of messages in this file. A comment names the answer.
const (
	KindHello   Kind = 1 // client: first frame (KindWelcome | KindRefused)
	KindWelcome Kind = 2
	KindRefused Kind = 3
	KindError   Kind = 4
	KindEvent   Kind = 5 // broker, unasked; request id 0
	KindPing    Kind = 6 // either side (KindPong)
	KindPong    Kind = 7
	KindOK      Kind = 8 // answer of requests that carry nothing back but the applied index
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

// Version is the newest protocol version, which PROTOCOL.md describes.
const Version = 1

// FeatureZstd in HELLO says that the client reads compressed batches, and in WELCOME that it may send them.
const FeatureZstd = "zstd"

// FeatureShortBatches in HELLO says that the client reads short batches in DELIVER.
const FeatureShortBatches = "short_batches"

// Hello is the client's first frame.
type Hello struct {
	Versions []uint64 // protocol versions the client speaks, best first, at most 16
	Client   string   // name and version of the client program, for logs, at most 128 bytes
	Features []string // at most 32 of at most 64 bytes; unknown ones are ignored
	Topic    string   // for Welcome to describe; "" = none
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

// Welcome answers Hello. The client is connected only after it.
type Welcome struct {
	Version   uint64
	Node      string // node id
	Cluster   string // cluster id
	Leader    string // advertised client address of the leader, "" if unknown
	Broker    string // broker software version
	Identity  string // the principal as the broker sees it
	Resumed   bool   // this TLS connection resumed a session
	ExpiresMs int64  // unix ms: when the broker will close this connection (earliest NotAfter of the chain)
	PolicyVer uint64
	Limits    Limits
	Features  []string
	Realm     string // reserved: the name of several clusters that act as one; "" = the cluster stands alone
	Cell      string // reserved: the name of this cluster in its realm

	Topic ResolvedTopic // of Hello.Topic; zero if it is missing or the client may not publish to it

	ReplacedBy string  // the cluster that has fenced this one; "" = none
	Fences     []Fence // to present to the clusters that this one replaces, before using them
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

// Limits are the limits that a client must keep. Welcome carries them.
type Limits struct {
	FrameBytes    uint64 // largest frame either side may send
	BatchBytes    uint64 // largest record blob of one PUBLISH
	RecordBytes   uint64 // largest encoded record
	BatchRecords  uint64 // most records of one PUBLISH
	WindowBytes   uint64 // most publish bytes in flight per connection before the broker stops reading
	Subscriptions uint64 // per connection
}

func (m *Limits) fields(f *codec.Fields) {
	codec.Uint(f, &m.FrameBytes)
	codec.Uint(f, &m.BatchBytes)
	codec.Uint(f, &m.RecordBytes)
	codec.Uint(f, &m.BatchRecords)
	codec.Uint(f, &m.WindowBytes)
	codec.Uint(f, &m.Subscriptions)
}

// Refused ends a connection that was not accepted.
type Refused struct {
	Code     Code
	Text     string
	Identity string // what the broker saw, "" if nothing
	Retry    bool   // as in Error
}

func (*Refused) Kind() Kind { return KindRefused }
func (m *Refused) fields(f *codec.Fields) {
	codec.Uint(f, &m.Code)
	f.Text(&m.Text, textBytes)
	f.Text(&m.Identity, identityBytes)
	f.Bool(&m.Retry)
}

// Error answers a request that failed.
type Error struct {
	Code      Code
	Outcome   Outcome
	Text      string // what, where, what to do next
	Incident  string // id to look up in the broker's log (CodeInternal), else ""
	Rule      string // CodeDenied: the deciding rule, "" = default deny
	Line      uint64 // CodeDenied: its line in the policy document, 0 = none
	PolicyVer uint64 // CodeDenied: the version that decided
	Part      uint32 // the batch of a Publish or the name of a TopicResolve that failed, from 0
	Next      int64  // CodeConflict of Publish: the partition's next offset
	Retry     bool   // Code.Retryable as the sender knows it, for receivers that do not know the code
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
}

// EventType says what an Event is about.
type EventType uint8

// Events.
const (
	EventExpiring  EventType = 1 // certificate expires soon; Value = unix ms
	EventClosing   EventType = 2 // the broker is about to close the connection; Code and Text say why
	EventLeader    EventType = 3 // Text = advertised client address of the leader
	EventSubClosed EventType = 4 // subscription Sub ended; Code and Text say why
	EventGap       EventType = 5 // records of (Topic, Partition) below Value are gone
	EventRecreated EventType = 6 // Topic was deleted or created again; its partitions left subscription Sub
	EventPolicy    EventType = 7 // policy version is now Value
	// a new topic or partition joined subscription Sub; Value = incarnation
	EventAssigned EventType = 8
	EventDenied   EventType = 9  // policy cut Topic out of subscription Sub
	EventLimited  EventType = 10 // Value partitions are left out of subscription Sub; Code and Text name the limit
	// publishes wait for their quota of Value bytes per second; repeated at most once a second
	EventThrottled EventType = 11
	EventRecall    EventType = 12 // member Sub must drop the records that it has not started, and answer with Demand
	// the broker has extended the leases of member Sub itself, because it holds up the requests of the connection
	EventExtended EventType = 13
)

// Event tells the client something that it did not ask for.
type Event struct {
	Type      EventType
	Sub       uint64
	Topic     string
	Partition uint32
	Value     uint64
	Code      Code
	Text      string
	Retry     bool // as in Error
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

// Ping asks for a Pong with the same payload.
type Ping struct{ Payload uint64 }

func (*Ping) Kind() Kind               { return KindPing }
func (m *Ping) fields(f *codec.Fields) { codec.Uint(f, &m.Payload) }

// Pong answers Ping.
type Pong struct{ Payload uint64 }

func (*Pong) Kind() Kind               { return KindPong }
func (m *Pong) fields(f *codec.Fields) { codec.Uint(f, &m.Payload) }

// OK answers a request that returns nothing else.
type OK struct{ Applied uint64 } // raft index that holds the change; pass it as After to read your write

func (*OK) Kind() Kind               { return KindOK }
func (m *OK) fields(f *codec.Fields) { codec.Uint(f, &m.Applied) }
