package protocol

import (
	"time"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Kinds of messages in this file. A comment names the answer.
const (
	KindWhoAmI     Kind = 64 // (KindIdentity)
	KindIdentity   Kind = 65
	KindClientList Kind = 110 // also from a node, on a link of purpose request (KindClients)
	KindClients    Kind = 111
)

var identityKinds = []kindInfo{
	kindOf[WhoAmI]("WHOAMI"),
	kindOf[Identity]("IDENTITY"),
	kindOf[ClientList]("CLIENT_LIST"),
	kindOf[Clients]("CLIENTS"),
}

// WhoAmI asks how the broker sees this connection.
type WhoAmI struct{}

func (*WhoAmI) Kind() Kind           { return KindWhoAmI }
func (*WhoAmI) fields(*codec.Fields) {}

// Right is one rule about what a principal may do.
type Right struct {
	Allow   bool
	Verb    string
	Pattern string
	Rule    string
	Line    uint64
}

func (r *Right) fields(f *codec.Fields) {
	f.Bool(&r.Allow)
	codec.Str(f, &r.Verb, nameBytes)
	codec.Str(f, &r.Pattern, topic.MaxBytes)
	f.Text(&r.Rule, ruleBytes)
	codec.Uint(f, &r.Line)
}

// Identity answers WhoAmI.
type Identity struct {
	Principal     string
	Serial        string // lower-case hex
	Issuer        string
	SPKI          string // hex SHA-256
	NotAfter      time.Time
	TLSVersion    string
	Cipher        string
	Group         string // key-exchange group
	PostQuantum   bool
	Resumed       bool
	PolicyVersion uint64
	Rights        []Right
	Node          string
	RemoteAddr    string
	Require       Requirements
}

func (*Identity) Kind() Kind { return KindIdentity }
func (m *Identity) fields(f *codec.Fields) {
	codec.Str(f, &m.Principal, identityBytes)
	codec.Str(f, &m.Serial, fingerprintBytes)
	f.Text(&m.Issuer, issuerBytes)
	codec.Str(f, &m.SPKI, fingerprintBytes)
	f.Time(&m.NotAfter)
	codec.Str(f, &m.TLSVersion, nameBytes)
	codec.Str(f, &m.Cipher, nameBytes)
	codec.Str(f, &m.Group, nameBytes)
	f.Bool(&m.PostQuantum)
	f.Bool(&m.Resumed)
	codec.Uint(f, &m.PolicyVersion)
	codec.Structs(f, &m.Rights, rightsMax, (*Right).fields)
	codec.Str(f, &m.Node, nameBytes)
	f.Text(&m.RemoteAddr, addressBytes)
	f.Struct(m.Require.fields)
}

// ClientsMax is the maximum number of connections in one Clients message.
const ClientsMax = 250

// ClientList asks for one page of the client connections of a node.
type ClientList struct {
	Node string // "" = the node that gets the request
	From uint64 // Next of the previous page, or 0
}

func (*ClientList) Kind() Kind { return KindClientList }
func (m *ClientList) fields(f *codec.Fields) {
	codec.Str(f, &m.Node, nameBytes)
	codec.Uint(f, &m.From)
}

// Clients answers ClientList.
type Clients struct {
	Node    string
	Silent  bool         // the node did not answer
	Others  []string     // the other nodes of the cluster
	Clients []ClientInfo // the oldest first
	Next    uint64       // 0 = this is the last page
}

func (*Clients) Kind() Kind { return KindClients }
func (m *Clients) fields(f *codec.Fields) {
	codec.Str(f, &m.Node, nameBytes)
	f.Bool(&m.Silent)
	codec.List(f, &m.Others, membersMax, func(f *codec.Fields, s *string) { codec.Str(f, s, nameBytes) })
	codec.Structs(f, &m.Clients, ClientsMax, (*ClientInfo).fields)
	codec.Uint(f, &m.Next)
}

// ClientInfo describes one client connection.
type ClientInfo struct {
	Principal   string
	Serial      string // lower-case hex
	RemoteAddr  string
	Client      string // name and version, as in Hello
	Group       string // key-exchange group
	PostQuantum bool
	Resumed     bool
	ConnectedMs int64
	ExpiresMs   int64 // as in Welcome, under the current policy
}

func (c *ClientInfo) fields(f *codec.Fields) {
	codec.Str(f, &c.Principal, identityBytes)
	f.Text(&c.Serial, fingerprintBytes)
	f.Text(&c.RemoteAddr, addressBytes)
	f.Text(&c.Client, nameBytes)
	codec.Str(f, &c.Group, nameBytes)
	f.Bool(&c.PostQuantum)
	f.Bool(&c.Resumed)
	f.Int(&c.ConnectedMs)
	f.Int(&c.ExpiresMs)
}
