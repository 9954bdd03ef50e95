package protocol

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

// Kinds of messages in this file. A comment names the answer.
const (
	KindRevoke      Kind = 56 // add or remove (KindRevoked)
	KindRevokeList  Kind = 57 // (KindRevocations)
	KindRevocations Kind = 58
	KindRevoked     Kind = 123
	KindPeerSeen    Kind = 124 // node, on a link of purpose request (KindRevoked)
)

var revocationKinds = []kindInfo{
	kindOf[Revoke]("REVOKE"),
	kindOf[RevokeList]("REVOKE_LIST"),
	kindOf[Revocations]("REVOCATIONS"),
	kindOf[Revoked]("REVOKED"),
	kindOf[PeerSeen]("PEER_SEEN"),
}

// RevocationKind says what a revocation names.
type RevocationKind uint8

// Revocation kinds.
const (
	RevokeIdentity RevocationKind = 1 // Value = principal
	RevokeSPKI     RevocationKind = 2 // Value = hex SHA-256 of the SubjectPublicKeyInfo
	RevokeSerial   RevocationKind = 3 // Value = serial, lower-case hex; Issuer = RFC 2253 name
)

// Revocation is one entry of the revocation list.
type Revocation struct {
	What   RevocationKind
	Value  string
	Issuer string
	Reason string
	ByWhom string // set by the broker
	AtMs   int64  // set by the broker
}

func (r *Revocation) fields(f *codec.Fields) {
	codec.Uint(f, &r.What)
	codec.Str(f, &r.Value, identityBytes)
	codec.Str(f, &r.Issuer, issuerBytes)
	f.Text(&r.Reason, ruleBytes)
	codec.Str(f, &r.ByWhom, identityBytes)
	f.Int(&r.AtMs)
}

// Revoke adds or removes an entry; both are idempotent.
type Revoke struct {
	Remove bool
	Force  bool // allow revoking the caller itself
	Entry  Revocation
}

func (*Revoke) Kind() Kind { return KindRevoke }
func (m *Revoke) fields(f *codec.Fields) {
	f.Bool(&m.Remove)
	f.Bool(&m.Force)
	f.Struct(m.Entry.fields)
}

func (m *Revoke) AuditDetail() (resource, detail string) {
	return m.Entry.Value, fmt.Sprintf("remove %v, issuer %q, reason %q", m.Remove, m.Entry.Issuer, m.Entry.Reason)
}

// RevokeList asks for the entries of the revocation list after the first Skip, in a fixed order.
type RevokeList struct {
	After uint64
	Skip  uint32
}

func (*RevokeList) Kind() Kind { return KindRevokeList }
func (m *RevokeList) fields(f *codec.Fields) {
	codec.Uint(f, &m.After)
	codec.Uint(f, &m.Skip)
}

func (m *RevokeList) AfterIndex() uint64 { return m.After }

// Revocations answers RevokeList. More is set if the list continues.
type Revocations struct {
	Entries []Revocation
	More    bool
}

func (*Revocations) Kind() Kind { return KindRevocations }
func (m *Revocations) fields(f *codec.Fields) {
	codec.Structs(f, &m.Entries, revocationsMax, (*Revocation).fields)
	f.Bool(&m.More)
}

// Revoked answers Revoke. An entry is on the list even if nobody has seen the identity or certificate, but then it may
// be misspelt.
type Revoked struct {
	Applied uint64   // as in OK
	Seen    bool     // the identity or certificate has connected to a node since the node started
	Silent  []string // nodes that did not answer in time
}

func (*Revoked) Kind() Kind { return KindRevoked }
func (m *Revoked) fields(f *codec.Fields) {
	codec.Uint(f, &m.Applied)
	f.Bool(&m.Seen)
	codec.List(f, &m.Silent, membersMax, func(f *codec.Fields, s *string) { codec.Str(f, s, nameBytes) })
}

// PeerSeen asks another node whether it has seen the identity or certificate of an entry. (KindRevoked)
type PeerSeen struct{ Entry Revocation }

func (*PeerSeen) Kind() Kind               { return KindPeerSeen }
func (m *PeerSeen) fields(f *codec.Fields) { f.Struct(m.Entry.fields) }
