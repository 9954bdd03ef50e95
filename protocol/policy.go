package protocol

import (
	"crypto/sha256"
	"fmt"
	"time"
)

// Kinds of messages in this file.
const (
	KindPolicyGet     Kind = 48 // response: KindPolicy
	KindPolicyApply   Kind = 49 // response: KindPolicy
	KindPolicyExplain Kind = 50 // response: KindDecision
	KindPolicy        Kind = 51
	KindDecision      Kind = 52
)

var policyKinds = []kindInfo{
	requestOf[PolicyGet]("POLICY_GET"),
	requestOf[PolicyApply]("POLICY_APPLY"),
	requestOf[PolicyExplain]("POLICY_EXPLAIN"),
	answerOf[Policy]("POLICY"),
	answerOf[Decision]("DECISION"),
}

// PolicyGet returns the policy document. It requires `admin`.
type PolicyGet struct {
	After uint64 `json:"after"`
}

func (*PolicyGet) Kind() Kind { return KindPolicyGet }

func (m *PolicyGet) AfterIndex() uint64 { return m.After }

// PolicyApply replaces the policy, provided that the document compiles and its tests pass. It requires `admin`.
type PolicyApply struct {
	Expect uint64 `json:"expect"` // Must be the current policy version.

	// Apply the policy even if the caller or the last administrator loses `admin`.
	Force bool `json:"force"`

	Document []byte `json:"document" max:"1048576"` // The policy in YAML.
}

func (*PolicyApply) Kind() Kind { return KindPolicyApply }

func (m *PolicyApply) AuditDetail() (resource, detail string) {
	return "policy", fmt.Sprintf("version %d, %d bytes, sha256 %x, forced %v", m.Expect+1, len(m.Document),
		sha256.Sum256(m.Document), m.Force)
}

// Policy is one version of the policy, and the response to POLICY_GET and POLICY_APPLY.
type Policy struct {
	Applied   uint64    `json:"-" msgpack:"applied"` // As in OK.
	Version   uint64    `json:"version"`
	ChangedBy string    `json:"changed_by"`
	Changed   time.Time `json:"changed,omitzero"`
	Document  string    `json:"document" doc:"The YAML document, as it was applied."`
}

func (*Policy) Kind() Kind { return KindPolicy }

// PolicyExplain evaluates the policy for one action. Asking about another identity requires `admin`.
type PolicyExplain struct {
	Identity string `json:"identity" max:"2048"` // Empty means the caller.
	Action   string `json:"action" max:"128"`    // A verb of the policy.
	Resource string `json:"resource" max:"255"`  // A topic, group or pattern. It is empty for verbs without a resource.
}

func (*PolicyExplain) Kind() Kind { return KindPolicyExplain }

// Decision is the response to POLICY_EXPLAIN: what the policy decides, and by which rule.
type Decision struct {
	Allow   bool          `json:"allow"`
	Rule    string        `json:"rule" doc:"The deciding rule. Empty if no rule matches, which denies the action."`
	Line    uint64        `json:"line" doc:"The rule's line in the policy."`
	Version uint64        `json:"version" doc:"The policy version."`
	Reason  string        `json:"reason"`
	Require []Requirement `json:"require" doc:"The decision holds for connections that meet these requirements."`
	Quotas  []Quota       `json:"quotas,omitempty" doc:"The quotas that apply to the action, if it is allowed."`
}

func (*Decision) Kind() Kind { return KindDecision }

// Requirement is a condition that the policy imposes on every connection of an identity.
type Requirement struct {
	Name  string `json:"name" doc:"kex (the key exchange) or max_age (the maximum certificate age)."`
	Value string `json:"value" doc:"The value, as written in the policy."`
	Line  uint64 `json:"line" doc:"The line in the policy."`
}

// String returns the requirement in human-readable form.
func (r Requirement) String() string { return fmt.Sprintf("%s: %s (line %d)", r.Name, r.Value, r.Line) }
