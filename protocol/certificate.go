package protocol

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

// Kinds of messages in this file. A comment names the answer.
const (
	KindTokenCreate  Kind = 170 // (KindTokenCreated)
	KindTokenCreated Kind = 171
	KindCertRequest  Kind = 172 // the only request of an enrolment or a renewal (KindCertIssued or KindRefused)
	KindCertIssued   Kind = 173
	KindCertList     Kind = 174 // (KindCerts)
	KindCerts        Kind = 175
)

var certificateKinds = []kindInfo{
	kindOf[TokenCreate]("TOKEN_CREATE"),
	kindOf[TokenCreated]("TOKEN_CREATED"),
	kindOf[CertRequest]("CERT_REQUEST"),
	kindOf[CertIssued]("CERT_ISSUED"),
	kindOf[CertList]("CERT_LIST"),
	kindOf[Certs]("CERTS"),
}

// Limits of a token.
const (
	TokenHostsMax = 16
	HostBytesMax  = 253
)

// Limits of fields, in bytes or counts.
const (
	csrBytes   = 4 << 10
	chainBytes = 32 << 10
	certsMax   = 5_000
)

// TokenCreate registers an enrolment token. The client chooses the secret, so a repeat changes nothing.
type TokenCreate struct {
	Hash       [32]byte // SHA-256 of the secret
	Identity   string   // a SPIFFE ID, or NAME for spiffe://TRUST-DOMAIN/client/NAME (or /broker/NAME)
	Broker     bool     // the identity is that of a node
	Hosts      []string // DNS names and IP addresses of a node
	TTLMs      uint64   // how long the token can be used
	LifetimeMs uint64   // of the certificate and its renewals
}

func (*TokenCreate) Kind() Kind { return KindTokenCreate }
func (m *TokenCreate) fields(f *codec.Fields) {
	f.Fixed(m.Hash[:])
	codec.Str(f, &m.Identity, identityBytes)
	f.Bool(&m.Broker)
	codec.List(f, &m.Hosts, TokenHostsMax, func(f *codec.Fields, s *string) { codec.Str(f, s, HostBytesMax) })
	codec.Uint(f, &m.TTLMs)
	codec.Uint(f, &m.LifetimeMs)
}

func (m *TokenCreate) AuditDetail() (resource, detail string) {
	return m.Identity, fmt.Sprintf("broker %v, hosts %q, valid for %d ms", m.Broker, m.Hosts, m.TTLMs)
}

// TokenCreated answers TokenCreate.
type TokenCreated struct {
	Identity  string   // the whole SPIFFE ID
	Root      [32]byte // SHA-256 of the root certificate of this node
	ExpiresMs int64    // log time, unix ms
}

func (*TokenCreated) Kind() Kind { return KindTokenCreated }
func (m *TokenCreated) fields(f *codec.Fields) {
	codec.Str(f, &m.Identity, identityBytes)
	f.Fixed(m.Root[:])
	f.Int(&m.ExpiresMs)
}

// CertRequest asks an issuing node for a certificate.
type CertRequest struct {
	Secret [32]byte // of the token; zero in a renewal
	CSR    []byte   // RFC 2986, DER; only its key is used
}

func (*CertRequest) Kind() Kind { return KindCertRequest }
func (m *CertRequest) fields(f *codec.Fields) {
	f.Fixed(m.Secret[:])
	f.Bin(&m.CSR, csrBytes)
}

// CertIssued answers CertRequest.
type CertIssued struct {
	Chain []byte // PEM: the certificate, then its issuer
}

func (*CertIssued) Kind() Kind               { return KindCertIssued }
func (m *CertIssued) fields(f *codec.Fields) { f.Bin(&m.Chain, chainBytes) }

// CertList asks for the certificates that nodes have issued or renewed.
type CertList struct {
	After uint64
	From  string // Next of the previous page; "" = the first page
}

func (*CertList) Kind() Kind { return KindCertList }
func (m *CertList) fields(f *codec.Fields) {
	codec.Uint(f, &m.After)
	codec.Str(f, &m.From, fingerprintBytes)
}

func (m *CertList) AfterIndex() uint64 { return m.After }

// CertInfo describes an issued certificate.
type CertInfo struct {
	Identity  string
	Serial    string // lower-case hex
	Issuer    string // RFC 2253
	SPKI      string // SHA-256 of the public key, lower-case hex
	ExpiresMs int64  // unix ms
	Revoked   bool
}

func (c *CertInfo) fields(f *codec.Fields) {
	codec.Str(f, &c.Identity, identityBytes)
	codec.Str(f, &c.Serial, fingerprintBytes)
	codec.Str(f, &c.Issuer, issuerBytes)
	codec.Str(f, &c.SPKI, fingerprintBytes)
	f.Int(&c.ExpiresMs)
	f.Bool(&c.Revoked)
}

// Certs answers CertList.
type Certs struct {
	Entries []CertInfo
	Next    string // "" = this is the last page
}

func (*Certs) Kind() Kind { return KindCerts }
func (m *Certs) fields(f *codec.Fields) {
	codec.Structs(f, &m.Entries, certsMax, (*CertInfo).fields)
	codec.Str(f, &m.Next, fingerprintBytes)
}
