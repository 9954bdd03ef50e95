package protocol

import (
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Kinds of messages in this file.
const (
	KindRespond    Kind = 59 // response: KindOK
	KindRequest    Kind = 60 // response: KindReply
	KindReply      Kind = 61
	KindCall       Kind = 62  // sent by the broker with request ID 0
	KindAnswer     Kind = 63  // response: KindOK
	KindResponders Kind = 140 // from a node, on a link of purpose request, request id 0
	KindPeerCall   Kind = 141 // from a node, on a link of purpose request; response: KindReply
)

var callKinds = []kindInfo{
	kindOf[Respond]("RESPOND"),
	kindOf[Request]("REQUEST"),
	kindOf[Reply]("REPLY"),
	kindOf[Call]("CALL"),
	kindOf[Answer]("ANSWER"),
	kindOf[Responders]("RESPONDERS"),
	kindOf[PeerCall]("PEER_CALL"),
}

// Limits of request/reply.
const (
	respondersMax = 1_000
	callBytes     = RecordBytesMax

	// RequestFrameBytesMax caps the frames on a link of purpose request.
	RequestFrameBytesMax = callBytes + frameSlack
)

// Respond registers the client as a responder for a pattern. It requires `consume` on the pattern, and requests for
// topics that a deny rule excludes go to other responders. Each request goes to one responder, preferably on the same
// node. CALL frames follow until UNSUBSCRIBE, or until a `sub_closed` event reports that the permission is gone.
type Respond struct {
	Sub     uint64 // As in SUBSCRIBE.
	Pattern string // A pattern or topic name. The topic need not exist.
	Window  uint32 // The maximum number of concurrent requests, from 1 to 10,000.
}

func (*Respond) Kind() Kind { return KindRespond }
func (m *Respond) fields(f *codec.Fields) {
	codec.Uint(f, &m.Sub)
	codec.Str(f, &m.Pattern, topic.MaxBytes)
	codec.Uint(f, &m.Window)
}

// Request sends a request to one responder, once, without storing it. It requires `publish` on the topic.
//
// If the outcome of an error is rejected, no responder received the request. The code is then `no_responders`, or
// temporarily `overloaded` (all responders are busy) or `stale` (two nodes have different policy versions). If the
// outcome is unknown, a responder received the request and either did not respond (`timeout`, `unknown_outcome`) or its
// response could not be delivered (`denied`, `overloaded`).
type Request struct {
	Topic     string // The topic need not exist.
	TimeoutMs uint32 // How long to wait for the response, from 1 to 300,000.
	Record    []byte // One encoded record without a TTL.
}

func (*Request) Kind() Kind { return KindRequest }
func (m *Request) fields(f *codec.Fields) {
	codec.Str(f, &m.Topic, topic.MaxBytes)
	codec.Uint(f, &m.TimeoutMs)
	f.Bin(&m.Record, callBytes)
}

// Reply is the response to REQUEST.
type Reply struct {
	Responder string // The responder's identity, verified by the broker.
	SPKI      []byte // The SHA-256 of the responder's public key.
	PolicyVer uint64 // The policy version that allowed the response.
	Failed    bool   // The responder could not handle the request.
	Text      string // With `failed`, the responder's error message.
	Record    []byte // One encoded record. It is empty with `failed`.
}

func (*Reply) Kind() Kind { return KindReply }
func (m *Reply) fields(f *codec.Fields) {
	codec.Str(f, &m.Responder, identityBytes)
	f.Bin(&m.SPKI, 32)
	codec.Uint(f, &m.PolicyVer)
	f.Bool(&m.Failed)
	f.Text(&m.Text, textBytes)
	f.Bin(&m.Record, callBytes)
}

// Call passes a request to a responder, which sends ANSWER on the same connection. Until then, the request occupies the
// responder's window, even after its timeout.
type Call struct {
	Sub       uint64
	Call      uint64 // Identifies the request on this connection.
	Topic     string
	TimeoutMs uint32 // How long the caller waits for the response.
	Publisher string // The caller's identity, verified by the broker.
	SPKI      []byte // The SHA-256 of the caller's public key.
	PolicyVer uint64 // The policy version that allowed the request.
	Record    []byte // One encoded record.
}

func (*Call) Kind() Kind { return KindCall }
func (m *Call) fields(f *codec.Fields) {
	codec.Uint(f, &m.Sub)
	codec.Uint(f, &m.Call)
	codec.Str(f, &m.Topic, topic.MaxBytes)
	codec.Uint(f, &m.TimeoutMs)
	codec.Str(f, &m.Publisher, identityBytes)
	f.Bin(&m.SPKI, 32)
	codec.Uint(f, &m.PolicyVer)
	f.Bin(&m.Record, callBytes)
}

// Answer responds to a CALL. OK means that the response is on its way. The errors are `not_found` if the connection has
// no such open request, `timeout` if the caller has stopped waiting, and `denied` if the responder has lost its
// permission. After `invalid` or `too_large`, the request remains open and the responder can try again.
type Answer struct {
	Call   uint64 // As in CALL.
	Failed bool   // The request could not be handled.
	Text   string // With `failed`, the error message.
	Record []byte // One encoded record without a TTL. It is empty with `failed`.
}

func (*Answer) Kind() Kind { return KindAnswer }
func (m *Answer) fields(f *codec.Fields) {
	codec.Uint(f, &m.Call)
	f.Bool(&m.Failed)
	f.Text(&m.Text, textBytes)
	f.Bin(&m.Record, callBytes)
}

// Responders tells another node which patterns have responders on this node, and which no longer have any.
type Responders struct {
	Added   []string
	Removed []string

	// Joined and Left name the identities of the responders, because the policy may deny one some topics of its pattern.
	Joined []Responder
	Left   []Responder
}

// Responder stands for all responders of one identity for one pattern.
type Responder struct {
	Pattern  string
	Identity string
}

func (r *Responder) fields(f *codec.Fields) {
	codec.Str(f, &r.Pattern, topic.MaxBytes)
	codec.Str(f, &r.Identity, identityBytes)
}

func (*Responders) Kind() Kind { return KindResponders }
func (m *Responders) fields(f *codec.Fields) {
	for _, l := range []*[]string{&m.Added, &m.Removed} {
		codec.List(f, l, respondersMax, func(f *codec.Fields, v *string) { codec.Str(f, v, topic.MaxBytes) })
	}

	// Older nodes do not send the following fields.
	if !f.Missing() {
		codec.Structs(f, &m.Joined, respondersMax, (*Responder).fields)
		codec.Structs(f, &m.Left, respondersMax, (*Responder).fields)
	}
}

// PeerCall passes a request to a node that has responders.
type PeerCall struct {
	Topic         string
	TimeoutMs     uint32
	Publisher     string
	SPKI          []byte
	PolicyVer     uint64 // the policy version under which the sender authorized the request
	RevocationVer uint64 // the version of the revocation list that the sender checked
	Record        []byte // one encoded record
}

func (*PeerCall) Kind() Kind { return KindPeerCall }
func (m *PeerCall) fields(f *codec.Fields) {
	codec.Str(f, &m.Topic, topic.MaxBytes)
	codec.Uint(f, &m.TimeoutMs)
	codec.Str(f, &m.Publisher, identityBytes)
	f.Bin(&m.SPKI, 32)
	codec.Uint(f, &m.PolicyVer)
	codec.Uint(f, &m.RevocationVer)
	f.Bin(&m.Record, callBytes)
}
