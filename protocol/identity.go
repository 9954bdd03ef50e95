package protocol

import "time"

// Kinds of messages in this file.
const (
	KindWhoAmI     Kind = 64 // response: KindIdentity
	KindIdentity   Kind = 65
	KindClientList Kind = 110 // also sent between nodes; response: KindClients
	KindClients    Kind = 111
)

var identityKinds = []kindInfo{
	requestOf[WhoAmI]("WHOAMI"),
	answerOf[Identity]("IDENTITY"),
	requestOf[ClientList]("CLIENT_LIST"),
	answerOf[Clients]("CLIENTS"),
}

// WhoAmI asks how the broker sees this connection.
type WhoAmI struct{}

func (*WhoAmI) Kind() Kind { return KindWhoAmI }

// Right is one ACL entry that applies to an identity.
type Right struct {
	Allow   bool   `json:"allow" doc:"False for a deny rule."`
	Verb    string `json:"verb"`
	Pattern string `json:"pattern,omitempty" doc:"Absent for a verb without a resource."`
	Rule    string `json:"rule"`
	Line    uint64 `json:"line" doc:"The rule's line in the policy."`
}

// Identity is the response to WHOAMI: the connection as the broker sees it.
type Identity struct {
	Principal     string        `json:"identity"`
	Serial        string        `json:"serial" doc:"The certificate's serial number, in lower-case hexadecimal."`
	Issuer        string        `json:"issuer"`
	SPKI          string        `json:"spki_sha256" doc:"The SHA-256 of the public key, in lower-case hexadecimal."`
	NotAfter      time.Time     `json:"not_after,omitzero" doc:"The earliest expiry in the certificate chain."`
	TLSVersion    string        `json:"tls_version"`
	Cipher        string        `json:"cipher"`
	Group         string        `json:"group" doc:"The TLS key exchange group."`
	PostQuantum   bool          `json:"post_quantum"`
	Resumed       bool          `json:"resumed" doc:"The TLS session was resumed."`
	PolicyVersion uint64        `json:"policy_version"`
	Node          string        `json:"node"`
	RemoteAddr    string        `json:"remote_addr" doc:"The client's address, as the broker sees it."`
	Rights        []Right       `json:"rights" doc:"The identity's permissions, at most 2,000."`
	Require       []Requirement `json:"require" doc:"The policy's requirements for the identity's connections."`
	TrustDomain   string        `json:"trust_domain,omitempty" doc:"The cluster's trust domain."`
}

func (*Identity) Kind() Kind { return KindIdentity }

// ClientsMax is the maximum number of connections in one Clients message.
const ClientsMax = 250

// ClientList lists one node's client connections. It requires `observe`.
type ClientList struct {
	Node string `json:"node" max:"128"` // Empty means the node that receives the request.
	From uint64 `json:"from"`           // The `next` of the previous page, or 0.
}

func (*ClientList) Kind() Kind { return KindClientList }

// Clients is the response to CLIENT_LIST.
type Clients struct {
	Node    string       `json:"node"`
	Silent  bool         `json:"silent"`  // The node did not respond, and the following keys are empty.
	Others  []string     `json:"others"`  // The other nodes of the cluster.
	Clients []ClientInfo `json:"clients"` // At most 250, the oldest first.
	Next    uint64       `json:"next"`    // 0 on the last page.
}

func (*Clients) Kind() Kind { return KindClients }

// ClientInfo describes a client's connection to a node.
type ClientInfo struct {
	Principal   string    `json:"identity"`
	Serial      string    `json:"serial" doc:"The certificate's serial number, in lower-case hexadecimal."`
	Issuer      string    `json:"issuer" doc:"The certificate's issuer, as an RFC 2253 name."`
	Node        string    `json:"node"`
	RemoteAddr  string    `json:"remote_addr"`
	Name        string    `json:"version" doc:"The name and version that the client reports. Not verified."`
	Group       string    `json:"group" doc:"The TLS key exchange group."`
	PostQuantum bool      `json:"post_quantum"`
	Resumed     bool      `json:"resumed" doc:"The TLS session was resumed."`
	Connected   time.Time `json:"connected,omitzero"`
	Expires     time.Time `json:"expires,omitzero" doc:"When the certificate expires or exceeds the policy's max_age."`
}
