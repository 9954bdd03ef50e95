package protocol

import (
	"encoding/hex"
	"time"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

// Kinds of messages in this file.
const (
	KindTokenCreate  Kind = 170 // response: KindTokenCreated
	KindTokenCreated Kind = 171
	KindCertRequest  Kind = 172 // response: KindCertIssued or KindRefused
	KindCertIssued   Kind = 173
	KindCertList     Kind = 174 // response: KindCerts
	KindCerts        Kind = 175
	KindTokenList    Kind = 230 // response: KindTokens
	KindTokens       Kind = 231
	KindTokenRemove  Kind = 232 // response: KindOK
)

var certificateKinds = []kindInfo{
	requestOf[TokenCreate]("TOKEN_CREATE"),
	answerOf[TokenCreated]("TOKEN_CREATED"),
	kindOf[CertRequest]("CERT_REQUEST"),
	kindOf[CertIssued]("CERT_ISSUED"),
	requestOf[CertList]("CERT_LIST"),
	answerOf[Certs]("CERTS"),
	requestOf[TokenList]("TOKEN_LIST"),
	answerOf[Tokens]("TOKENS"),
	requestOf[TokenRemove]("TOKEN_REMOVE"),
}

// Limits of a token.
const (
	TokenHostsMax = 16
	HostBytesMax  = 253
)

// RootKeysBytesMax limits a list of roots, each named by the 32 bytes of its key's hash.
const RootKeysBytesMax = 32 * 32

// Limits of fields, in bytes or counts.
const (
	csrBytes   = 4 << 10
	chainBytes = 32 << 10
)

// TokenSpec describes the certificate for which an enrollment token can be exchanged.
type TokenSpec struct {
	Identity string   `json:"identity" max:"2048" doc:"A name, such as orders, or a SPIFFE ID."`
	Broker   bool     `json:"broker,omitempty" doc:"The certificate is for a node."`
	Hosts    []string `json:"hosts,omitempty" max:"16,253" doc:"A node's DNS names and IP addresses. Required for nodes."`

	TTL      time.Duration `json:"ttl,omitempty" doc:"The token's lifetime, from 1s to 24h. The default is 10m."`
	Lifetime time.Duration `json:"cert_ttl,omitempty" doc:"The certificate lifetime, from 5s to 366d. The default is 30d."`
	LastDay  time.Time     `json:"last_day,omitzero" doc:"The final expiry, which no renewal can extend."`
	NoRenew  bool          `json:"no_renew,omitempty" doc:"The certificate cannot be renewed."`
}

// MarshalJSON writes durations as text.
func (s TokenSpec) MarshalJSON() ([]byte, error) { return marshal(&s, nil) }

// UnmarshalJSON reads what MarshalJSON writes.
func (s *TokenSpec) UnmarshalJSON(b []byte) error { return unmarshal(b, s, true) }

// Token allows one enrollment.
type Token struct {
	Text     string    `json:"token" doc:"The token, which is a secret."`
	ID       string    `json:"id" doc:"Identifies the token in lists. It is not secret."`
	Identity string    `json:"identity"`
	Expires  time.Time `json:"expires"`
}

// TokenID returns the ID of the token whose secret has this SHA-256.
func TokenID(hash [32]byte) string { return hex.EncodeToString(hash[:8]) }

// PendingToken describes a token that can still be used.
type PendingToken struct {
	ID       string    `json:"id"`
	Identity string    `json:"identity" doc:"The identity that the token enrolls."`
	Expires  time.Time `json:"expires"`
	By       string    `json:"by" doc:"The identity that created the token."`
	BySerial string    `json:"by_serial" doc:"The serial number of the creator's certificate."`
	At       time.Time `json:"at" doc:"When the token was created."`
}

// TokenList lists the tokens that are not used, removed or expired. A caller with `admin` sees all of them, and other
// callers see those of the identities for which they have `issue`.
type TokenList struct {
	After uint64 `json:"after"`
	From  string `json:"from" max:"128"` // The `next` of the previous page, or empty.
}

func (*TokenList) Kind() Kind { return KindTokenList }

func (m *TokenList) AfterIndex() uint64 { return m.After }

// Tokens is the response to TOKEN_LIST.
type Tokens struct {
	Entries []PendingToken `json:"entries"`
	Next    string         `json:"next"` // Empty on the last page.
}

func (*Tokens) Kind() Kind { return KindTokens }

// TokenRemove invalidates a token, and is idempotent. It fails with `conflict` if the token was used, and with
// `not_found` if the token is unknown or TOKEN_LIST would hide it from the caller.
type TokenRemove struct {
	ID string `json:"id" max:"128"`
}

func (*TokenRemove) Kind() Kind { return KindTokenRemove }

func (m *TokenRemove) AuditDetail() (resource, detail string) { return m.ID, "" }

// TokenCreate registers an enrollment token, and is idempotent. It requires `issue` for the identity. The client
// chooses a secret of 32 random bytes. The token's text is `wxt1_` followed by the unpadded base64url of the secret and
// the `root` of TOKEN_CREATED. Its ID is the first 8 bytes of `hash` in lower-case hexadecimal.
type TokenCreate struct {
	Hash [32]byte  `json:"hash"` // The SHA-256 of the secret.
	Spec TokenSpec `json:"spec"`
}

func (*TokenCreate) Kind() Kind { return KindTokenCreate }

func (m *TokenCreate) AuditDetail() (resource, detail string) {
	return m.Spec.Identity, "token " + TokenID(m.Hash) + " " + describe(&m.Spec, nil)
}

// TokenCreated is the response to TOKEN_CREATE.
type TokenCreated struct {
	Identity string    `json:"identity"` // The full SPIFFE ID.
	Root     [32]byte  `json:"root"`     // The SHA-256 of the node's root certificate in DER.
	Expires  time.Time `json:"expires"`  // In log time.
}

func (*TokenCreated) Kind() Kind { return KindTokenCreated }

// Limits of a CertRequest, in bytes.
const (
	JWTBytesMax         = 16 << 10
	CertRequestBytesMax = HelloBytesMax + JWTBytesMax // its whole frame
)

// CertRequest asks an issuing node for a certificate. It is the only frame on a connection that offers exactly one of
// the following ALPN protocols. There is no HELLO, the handshake and the frame must complete within 5 s, and the broker
// closes the connection after its response.
//
//   - `waxwing-enroll/1` uses no client certificate. The broker sends its roots after its chain. Before sending the
//     secret, the client MUST find the token's root among them and verify the broker against it.
//   - `waxwing-renew/1` uses the certificate to renew as the client certificate. It may have expired up to 30 days ago,
//     or not be valid yet. A node whose clock disagrees with the majority responds with `no_quorum`, so try another.
//
// A client SHOULD renew after two thirds of the lifetime, not counting the 5 minutes by which certificates are
// backdated. After a failure it SHOULD retry with the same key, which counts as one renewal. A renewal without `csr` is
// a check: it issues nothing, and reports whether the CA has changed. Clients SHOULD check about once a minute.
//
// With `jwt`, the request exchanges an OIDC token over `waxwing-enroll/1`, and the policy determines the identity. The
// client MUST first verify the broker against roots that it already has. A node that lacks the token's key responds
// with `not_caught_up`, so retry or try another. The certificate cannot be renewed, but a check reports when to
// exchange again.
//
// A node that does not issue ends an enrollment handshake with the alert `no_application_protocol`, and brokers up to
// 0.2.0 also do so for renewals. Later ones respond to a renewal with REFUSED (`not_found`) and then MEMBERS, which is
// empty if the node would reject the certificate or would send no list in a session. The client SHOULD try those
// addresses. It MUST verify each broker and its cluster ID, and SHOULD NOT follow a second list.
type CertRequest struct {
	Secret [32]byte // The token's secret, or zeros in a renewal.

	// A certificate signing request (RFC 2986, DER), of which only the key is used. It is empty in a check.
	CSR []byte

	// The concatenated SHA-256 hashes of the public keys of the client's trusted roots.
	Roots []byte

	JWT []byte // Optional. An OIDC token in compact form (RFC 7519), instead of `secret`.

	// Optional. The longest time until the client's next check, or 0 for about a minute. Until then, the node considers
	// the CA of an unrecorded certificate to be in use.
	CheckIntervalMs uint64
}

func (*CertRequest) Kind() Kind { return KindCertRequest }
func (m *CertRequest) fields(f *codec.Fields) {
	f.Fixed(m.Secret[:])
	f.Bin(&m.CSR, csrBytes)
	f.Bin(&m.Roots, RootKeysBytesMax)

	// Older clients do not send these fields.
	if !f.Missing() {
		f.Bin(&m.JWT, JWTBytesMax)
	}
	if !f.Missing() {
		codec.Uint(f, &m.CheckIntervalMs)
	}
}

// CertIssued is the response to CERT_REQUEST. A client that has verified the broker adds `roots` to its trusted roots,
// and removes only those in `retired`. It MUST NOT do so otherwise. A fenced cluster responds to a client's check with
// `no_quorum`.
type CertIssued struct {
	// The certificate, followed by its issuer as signed by each root in use, in PEM. It is empty after a check.
	Chain []byte

	Roots   []byte // The nodes' roots in PEM. It is empty without a quorum.
	Retired []byte // The hashes from the request's `roots` that are revoked.

	// After a check, the client SHOULD renew now: the node issues from a new CA, or by its clock the certificate is not
	// valid yet or is in the last sixth of its lifetime.
	Renew bool

	Cluster string // Optional, together with `members`. The cluster ID.

	// The addresses of MEMBERS, for a client without a session. It is empty if the node would send no list.
	Members []string
}

func (*CertIssued) Kind() Kind { return KindCertIssued }
func (m *CertIssued) fields(f *codec.Fields) {
	f.Bin(&m.Chain, chainBytes)
	f.Bin(&m.Roots, chainBytes/2)
	f.Bin(&m.Retired, RootKeysBytesMax)
	f.Bool(&m.Renew)

	// Older brokers do not send the following fields.
	if !f.Missing() {
		codec.Str(f, &m.Cluster, nameBytes)
		codec.List(f, &m.Members, MemberAddressesMax, memberAddress)
	}
}

// CertList lists the certificates that nodes have issued or renewed, for the same identities as TOKEN_LIST.
type CertList struct {
	After uint64 `json:"after"`
	From  string `json:"from" max:"128"` // The `next` of the previous page, or empty.
}

func (*CertList) Kind() Kind { return KindCertList }

func (m *CertList) AfterIndex() uint64 { return m.After }

// CertInfo describes a certificate that a broker has issued or renewed.
type CertInfo struct {
	Identity string    `json:"identity"`
	Serial   string    `json:"serial" doc:"The serial number, in lower-case hexadecimal."`
	Issuer   string    `json:"issuer" doc:"The issuer, as an RFC 2253 name."`
	SPKI     string    `json:"spki_sha256" doc:"The SHA-256 of the public key, in lower-case hexadecimal."`
	NotAfter time.Time `json:"not_after"`
	Revoked  bool      `json:"revoked"`
	Since    time.Time `json:"since" doc:"When a broker first recorded this certificate or the original that it renews."`

	By       string    `json:"by,omitempty" doc:"The identity that created the enrollment token. Absent without a token."`
	BySerial string    `json:"by_serial,omitempty" doc:"The serial number of the creator's certificate."`
	At       time.Time `json:"at,omitzero" doc:"When the token was created."`
}

// Certs is the response to CERT_LIST.
type Certs struct {
	Entries []CertInfo `json:"entries"` // Each certificate is followed by its renewals.
	Next    string     `json:"next"`    // Empty on the last page.
}

func (*Certs) Kind() Kind { return KindCerts }
