package protocol

import (
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Kinds of messages in this file.
const (
	KindTake           Kind = 210 // response: KindTaken
	KindTaken          Kind = 211
	KindTakeSettle     Kind = 212 // response: KindTakeSettled
	KindTakeSettled    Kind = 213
	KindLeaseDetach    Kind = 214 // from a node, on a link of purpose group; response: KindSettled
	KindPeerTakeSettle Kind = 215 // from a node, on a link of purpose group; response: KindTakeSettled
)

var takeKinds = []kindInfo{
	kindOf[Take]("TAKE"),
	kindOf[Taken]("TAKEN"),
	kindOf[TakeSettle]("TAKE_SETTLE"),
	kindOf[TakeSettled]("TAKE_SETTLED"),
	kindOf[LeaseDetach]("LEASE_DETACH"),
	kindOf[PeerTakeSettle]("PEER_TAKE_SETTLE"),
}

// Limits of Take and TakeSettle.
const (
	TakeMax       = 1_000 // records of one request
	TakeWaitMsMax = 60_000
)

// Take leases records to the client's identity without a membership. It requires the same permissions as CONSUME. The
// leases are detached: they survive the connection and leader changes until they are settled or expire. The broker
// responds as soon as records are available and their leases are committed. UNSUBSCRIBE ends the wait.
type Take struct {
	Sub    uint64 // As in SUBSCRIBE. It can be reused after the response.
	Group  string
	Max    uint32 // The maximum number of records, from 1 to 1,000.
	WaitMs uint64 // How long to wait for the first record, at most 60,000.
}

func (*Take) Kind() Kind { return KindTake }
func (m *Take) fields(f *codec.Fields) {
	codec.Uint(f, &m.Sub)
	codec.Str(f, &m.Group, topic.MaxBytes)
	codec.Uint(f, &m.Max)
	codec.Uint(f, &m.WaitMs)
}

// Taken is the response to TAKE.
type Taken struct {
	GroupID   uint64
	Resets    uint64 // As in LEASED.
	AckWaitMs uint64 // As in LEASED.
	Runs      []Run  // At most 1 MiB, or a single run.
}

func (*Taken) Kind() Kind { return KindTaken }
func (m *Taken) fields(f *codec.Fields) {
	f.Uints(&m.GroupID, &m.Resets, &m.AckWaitMs)
	codec.Structs(f, &m.Runs, TakeMax, (*Run).fields)
}

// TakeSettlement settles one detached lease.
type TakeSettlement struct {
	GroupID    uint64     // As in TAKEN.
	Resets     uint64     // As in TAKEN.
	Settlement Settlement // Its `count` must be 1.
}

func (s *TakeSettlement) fields(f *codec.Fields) {
	codec.Uint(f, &s.GroupID)
	codec.Uint(f, &s.Resets)
	f.Struct(s.Settlement.fields)
}

// TakeSettle settles detached leases of the client's identity, on any connection to any node. It requires the same
// permissions as TAKE and follows the rules of SETTLE. A stale item fails with `conflict`.
type TakeSettle struct {
	Group string
	Items []TakeSettlement
}

func (*TakeSettle) Kind() Kind { return KindTakeSettle }
func (m *TakeSettle) fields(f *codec.Fields) {
	codec.Str(f, &m.Group, topic.MaxBytes)
	codec.Structs(f, &m.Items, TakeMax, (*TakeSettlement).fields)
}

// TakeSettled is the response to TAKE_SETTLE. Items without an error have succeeded.
type TakeSettled struct {
	Applied uint64
	Errors  []Error // One entry per failed item. `part` is the item's index.
}

func (*TakeSettled) Kind() Kind { return KindTakeSettled }
func (m *TakeSettled) fields(f *codec.Fields) {
	codec.Uint(f, &m.Applied)
	codec.Structs(f, &m.Errors, TakeMax, (*Error).fields)
}

// LeaseDetach moves leases from a member to its identity, in order. Settled.Stale has the number of the first one that
// was not moved.
type LeaseDetach struct {
	Registration  uint64
	RevocationVer uint64
	Held          []HeldRecord
}

func (*LeaseDetach) Kind() Kind { return KindLeaseDetach }
func (m *LeaseDetach) fields(f *codec.Fields) {
	codec.Uint(f, &m.Registration)
	codec.Uint(f, &m.RevocationVer)
	codec.Structs(f, &m.Held, TakeMax, (*HeldRecord).fields)
}

// PeerTakeSettle forwards a TakeSettle to the leader.
type PeerTakeSettle struct {
	RevocationVer uint64
	Principal     string // the client's identity
	SPKI          [32]byte
	Group         string
	Items         []TakeSettlement
}

func (*PeerTakeSettle) Kind() Kind { return KindPeerTakeSettle }
func (m *PeerTakeSettle) fields(f *codec.Fields) {
	codec.Uint(f, &m.RevocationVer)
	codec.Str(f, &m.Principal, identityBytes)
	f.Fixed(m.SPKI[:])
	codec.Str(f, &m.Group, topic.MaxBytes)
	codec.Structs(f, &m.Items, TakeMax, (*TakeSettlement).fields)
}
