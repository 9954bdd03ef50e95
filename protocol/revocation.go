package protocol

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/internal/principal"
)

// Kinds of messages in this file.
const (
	KindRevoke      Kind = 56 // response: KindRevoked
	KindRevokeList  Kind = 57 // response: KindRevocations
	KindRevocations Kind = 58
	KindRevoked     Kind = 123
	KindPeerSeen    Kind = 124 // from a node, on a link of purpose request; response: KindRevoked
)

var revocationKinds = []kindInfo{
	requestOf[Revoke]("REVOKE"),
	requestOf[RevokeList]("REVOKE_LIST"),
	answerOf[Revocations]("REVOCATIONS"),
	answerOf[Revoked]("REVOKED"),
	requestOf[PeerSeen]("PEER_SEEN"),
}

// RevocationKind says what a revocation names.
type RevocationKind uint8

// Revocation kinds.
const (
	RevokeIdentity RevocationKind = 1 // principal
	RevokeSPKI     RevocationKind = 2 // hex SHA-256 of the SubjectPublicKeyInfo
	RevokeSerial   RevocationKind = 3 // serial, lower-case hex, with its issuer
)

// Revocation is an entry in the revocation list. It names exactly one of an identity, a key, or a certificate by serial
// number and issuer.
type Revocation struct {
	Identity string `json:"identity,omitempty" max:"2048" doc:"An identity, such as spiffe://example.org/client/orders."`
	SPKI     string `json:"spki_sha256,omitempty" max:"128" doc:"The SHA-256 of a public key, in hexadecimal."`
	Serial   string `json:"serial,omitempty" max:"2048" doc:"A hexadecimal certificate serial number. Requires issuer."`
	Issuer   string `json:"issuer,omitempty" max:"4096" doc:"An RFC 4514 name, or the form that OpenSSL prints."`
	Reason   string `json:"reason,omitempty" max:"512"`

	By string    `json:"by,omitempty" max:"2048" doc:"The identity that added the entry. Set by the broker."`
	At time.Time `json:"at,omitzero" doc:"When the entry was added. Set by the broker."`
}

// Target returns what the entry names. It writes numbers as the list has them: in lower case, without colons, and a
// serial number without leading zeros. It fails unless the entry names exactly one thing.
func (r *Revocation) Target() (kind RevocationKind, value string, err error) {
	switch {
	case r.Identity != "" && r.SPKI+r.Serial+r.Issuer == "":
		return RevokeIdentity, principal.Fold(r.Identity), nil
	case r.SPKI != "" && r.Identity+r.Serial+r.Issuer == "":
		return RevokeSPKI, hexDigits(r.SPKI), nil
	case r.Serial != "" && r.Issuer != "" && r.Identity+r.SPKI == "":
		return RevokeSerial, SerialDigits(r.Serial), nil
	}
	return 0, "", errors.New("give exactly one of identity, spki_sha256, or serial with issuer")
}

// printedSerial matches the output of OpenSSL, such as "serial=1000" and "Serial Number: 4096 (0x1000)", after
// hexDigits.
var printedSerial = regexp.MustCompile(`^(?:serial=|serialnumber)?(?:(?:0x)?0*([0-9a-f]+)|\d+\(0x0*([0-9a-f]+)\))$`)

// SerialDigits returns a hexadecimal serial number as the revocation list has it, or "" if text is none. The text may
// have colons, spaces, 0x, and the labels that OpenSSL prints.
func SerialDigits(text string) string {
	match := printedSerial.FindStringSubmatch(hexDigits(text))
	if match == nil {
		return ""
	}
	return match[1] + match[2]
}

func hexDigits(text string) string {
	groups := strings.Fields(strings.ReplaceAll(text, ":", " "))
	return strings.ToLower(strings.Join(groups, ""))
}

// Revoke adds or removes a revocation, and is idempotent. It requires `admin`. Open connections that match a new entry
// are closed. A serial number also matches the certificate's renewals, and revoking the key of a certificate in CERTS
// also revokes its serial number.
//
// The request fails with `invalid` if the entry is malformed, no node knows the issuer, or no certificate could map to
// the identity. It fails with `lockout` if it would cut off the caller or leave no responsive majority.
type Revoke struct {
	// Remove the entry instead of adding it.
	Remove bool `json:"remove"`

	Force bool       `json:"force"` // Override `lockout` and the checks of the issuer and identity.
	Entry Revocation `json:"entry"`

	// Also revoke, in the same step, the tokens that the entry created, their certificates, and their descendants in turn.
	// It cannot be combined with `remove`.
	Descendants bool `json:"descendants"`

	// With `descendants`, ignore tokens that the entry created before this time.
	Since time.Time `json:"since"`

	// Report the effect and change nothing. It cannot be combined with `remove`.
	DryRun bool `json:"dry_run"`
}

func (*Revoke) Kind() Kind { return KindRevoke }

func (m *Revoke) AuditDetail() (resource, detail string) {
	e := &m.Entry
	_, value, _ := e.Target()
	detail = fmt.Sprintf("remove %v, issuer %q, reason %q", m.Remove, e.Issuer, e.Reason)
	if m.Descendants {
		detail += ", with descendants since " + m.Since.UTC().Format(time.RFC3339)
	}
	if m.DryRun {
		detail += ", dry run"
	}
	return value, detail
}

// RevokeList lists the revocations in a fixed order. It requires `admin`.
type RevokeList struct {
	After uint64 `json:"after"`
	Skip  uint32 `json:"skip"` // The number of entries to skip.
}

func (*RevokeList) Kind() Kind { return KindRevokeList }

func (m *RevokeList) AfterIndex() uint64 { return m.After }

// Revocations is the response to REVOKE_LIST.
type Revocations struct {
	Entries []Revocation `json:"entries"`
	More    bool         `json:"more"`
}

func (*Revocations) Kind() Kind { return KindRevocations }

// Revoked is the response to REVOKE. An entry is added even if no node has seen its identity, key or serial number, in
// which case it may be misspelled.
type Revoked struct {
	Applied uint64 `json:"-" msgpack:"applied"` // As in OK.

	Seen  bool `json:"seen" doc:"A matching client has connected since a node started. If not, check the spelling."`
	Named bool `json:"named,omitempty" doc:"A binding, member, token or scheduled record names exactly this identity."`

	Silent []string `json:"silent_nodes,omitempty" doc:"The nodes that did not respond."`

	CutsCaller bool     `json:"cuts_off_caller,omitempty" doc:"The entry matches the caller's certificate chain."`
	CutsNodes  []string `json:"cuts_off_nodes,omitempty" doc:"The nodes whose certificate chain the entry matches."`

	Certificates []CertInfo     `json:"certificates,omitempty" doc:"The latest renewal of each descendant."`
	Tokens       []PendingToken `json:"tokens,omitempty" doc:"Unused tokens of the entry and its descendants."`

	Omitted uint32 `json:"omitted,omitempty" doc:"The number of descendants that do not fit into these lists."`

	Issuer string `json:"issuer,omitempty" doc:"The entry's issuer as it appears in certificates, if a node knows it."`

	Issued   uint32 `json:"issued" doc:"The number of matching certificates that the cluster issued or renewed."`
	Identity string `json:"identity,omitempty" doc:"The identity of the first of those certificates."`
}

func (*Revoked) Kind() Kind { return KindRevoked }

// PeerSeen asks another node whether it has seen the identity or certificate of an entry, and whether revoking it would
// cut the node off. The answer is Revoked.
type PeerSeen struct {
	Entry       Revocation `json:"entry"`
	Descendants bool       `json:"descendants"`
	Since       time.Time  `json:"since"`
}

func (*PeerSeen) Kind() Kind { return KindPeerSeen }
