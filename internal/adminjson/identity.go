package adminjson

import "github.com/waxwing-mq/waxwing/protocol"

// Identity is how the broker sees a connection.
type Identity struct {
	Identity      string  `json:"identity"`
	Serial        string  `json:"serial"`
	Issuer        string  `json:"issuer"`
	SPKI          string  `json:"spki_sha256"`
	NotAfter      string  `json:"not_after"`
	TLSVersion    string  `json:"tls_version"`
	Cipher        string  `json:"cipher"`
	Group         string  `json:"group"`
	PostQuantum   bool    `json:"post_quantum"`
	Resumed       bool    `json:"resumed"`
	PolicyVersion uint64  `json:"policy_version"`
	Node          string  `json:"node"`
	RemoteAddr    string  `json:"remote_addr"`
	Rights        []Right `json:"rights"`

	Require []Requirement `json:"require"`
}

// Right is one right of the caller.
type Right struct {
	Allow   bool   `json:"allow"`
	Verb    string `json:"verb"`
	Pattern string `json:"pattern,omitempty"`
	Rule    string `json:"rule"`
	Line    uint64 `json:"line"`
}

// IdentityOf converts an identity.
func IdentityOf(id *protocol.Identity) *Identity {
	w := &Identity{Identity: id.Principal, Serial: id.Serial, Issuer: id.Issuer, SPKI: id.SPKI,
		NotAfter: FormatTime(id.NotAfter), TLSVersion: id.TLSVersion, Cipher: id.Cipher,
		Group: id.Group, PostQuantum: id.PostQuantum, Resumed: id.Resumed, PolicyVersion: id.PolicyVersion,
		Node: id.Node, RemoteAddr: id.RemoteAddr, Rights: []Right{}, Require: Requirements(id.Require)}
	for _, r := range id.Rights {
		w.Rights = append(w.Rights, Right(r))
	}
	return w
}

// Revocation is an entry of the revocation list.
type Revocation struct {
	Identity string `json:"identity,omitempty"`
	SPKI     string `json:"spki_sha256,omitempty"`
	Serial   string `json:"serial,omitempty"`
	Issuer   string `json:"issuer,omitempty"`
	Reason   string `json:"reason"`
	By       string `json:"by"`
	At       string `json:"at"`
}

// Token allows one enrolment.
type Token struct {
	Token    string `json:"token"`
	Identity string `json:"identity"`
	Expires  string `json:"expires"`
}
