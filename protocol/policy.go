package protocol

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Kinds of messages in this file. A comment names the answer.
const (
	KindPolicyGet     Kind = 48 // (KindPolicy)
	KindPolicyApply   Kind = 49 // (KindPolicy)
	KindPolicyExplain Kind = 50 // (KindDecision)
	KindPolicy        Kind = 51
	KindDecision      Kind = 52
)

var policyKinds = []kindInfo{
	kindOf[PolicyGet]("POLICY_GET"),
	kindOf[PolicyApply]("POLICY_APPLY"),
	kindOf[PolicyExplain]("POLICY_EXPLAIN"),
	kindOf[Policy]("POLICY"),
	kindOf[Decision]("DECISION"),
}

// PolicyGet asks for the policy document. After is as in Subscribe.
type PolicyGet struct{ After uint64 }

func (*PolicyGet) Kind() Kind               { return KindPolicyGet }
func (m *PolicyGet) fields(f *codec.Fields) { codec.Uint(f, &m.After) }

func (m *PolicyGet) AfterIndex() uint64 { return m.After }

// PolicyApply replaces the policy if the current version is Expect.
type PolicyApply struct {
	Expect   uint64
	Force    bool // skip the lock-out check
	Document []byte
}

func (*PolicyApply) Kind() Kind { return KindPolicyApply }
func (m *PolicyApply) fields(f *codec.Fields) {
	codec.Uint(f, &m.Expect)
	f.Bool(&m.Force)
	f.Bin(&m.Document, documentBytes)
}

func (m *PolicyApply) AuditDetail() (resource, detail string) {
	return "policy", fmt.Sprintf("version %d, %d bytes, forced %v", m.Expect+1, len(m.Document), m.Force)
}

// Policy answers PolicyGet and PolicyApply.
type Policy struct {
	Applied   uint64
	Version   uint64
	ChangedBy string
	ChangedMs int64
	Document  []byte
}

func (*Policy) Kind() Kind { return KindPolicy }
func (m *Policy) fields(f *codec.Fields) {
	codec.Uint(f, &m.Applied)
	codec.Uint(f, &m.Version)
	codec.Str(f, &m.ChangedBy, identityBytes)
	f.Int(&m.ChangedMs)
	f.Bin(&m.Document, documentBytes)
}

// PolicyExplain asks for a decision and its reason. Identity "" is the caller; asking about others needs admin.
type PolicyExplain struct {
	Identity string
	Action   string // verb, as in the policy document
	Resource string // topic, group or pattern; "" for verbs without a resource
}

func (*PolicyExplain) Kind() Kind { return KindPolicyExplain }
func (m *PolicyExplain) fields(f *codec.Fields) {
	codec.Str(f, &m.Identity, identityBytes)
	codec.Str(f, &m.Action, nameBytes)
	codec.Str(f, &m.Resource, topic.MaxBytes)
}

// Decision answers PolicyExplain.
type Decision struct {
	Allow   bool
	Rule    string
	Line    uint64
	Version uint64
	Reason  string
	Require Requirements // of the identity
}

func (*Decision) Kind() Kind { return KindDecision }
func (m *Decision) fields(f *codec.Fields) {
	f.Bool(&m.Allow)
	f.Text(&m.Rule, ruleBytes)
	codec.Uint(f, &m.Line)
	codec.Uint(f, &m.Version)
	f.Text(&m.Reason, textBytes)
	f.Struct(m.Require.fields)
}

// Requirements are what the policy requires of every connection of an identity.
type Requirements struct {
	HybridKex  bool   // the key exchange must be hybrid post-quantum
	KexLine    uint64 // where the document says so
	MaxAgeMs   uint64 // of the certificate, from the start of its validity; 0 = any
	MaxAgeLine uint64
}

func (r *Requirements) fields(f *codec.Fields) {
	f.Bool(&r.HybridKex)
	codec.Uint(f, &r.KexLine)
	codec.Uint(f, &r.MaxAgeMs)
	codec.Uint(f, &r.MaxAgeLine)
}
