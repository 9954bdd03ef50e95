package identity

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"math/big"
	"time"
)

// Peer is the verified other end of a connection.
type Peer struct {
	Principal Principal
	Role      Role
	Node      string    // brokers only
	SPKI      [32]byte  // SHA-256 of the SubjectPublicKeyInfo
	Serial    string    // lower-case hex
	Issuer    string    // RFC 2253
	NotAfter  time.Time // the earliest expiry in the chain; the connection ends then
	Leaf      *x509.Certificate

	TLSVersion  string
	Cipher      string
	Group       string // key exchange
	PostQuantum bool
	Resumed     bool

	// TicketEpoch is Source.TicketEpoch. A port that resumes sessions must set it to the value from before the
	// handshake, because a client can show a forged ticket, and finish the handshake after a revocation.
	TicketEpoch uint64

	presented []*x509.Certificate
	port      Port
}

// Port returns the port to which the peer has connected.
func (p *Peer) Port() Port { return p.port }

// SPKIHash returns the hash that identifies a key.
func SPKIHash(c *x509.Certificate) [32]byte { return sha256.Sum256(c.RawSubjectPublicKeyInfo) }

// SerialText formats a serial number: lower-case hex without leading zeros.
func SerialText(n *big.Int) string { return fmt.Sprintf("%x", n) }

// describe fills in the fields that no rule needs: key hash, serial number, issuer, and what TLS has negotiated.
func (p *Peer) describe(cs *tls.ConnectionState) {
	if p.Leaf != nil {
		p.SPKI = SPKIHash(p.Leaf)
		p.Serial = SerialText(p.Leaf.SerialNumber)
		p.Issuer = p.Leaf.Issuer.String()
	}

	p.TLSVersion = tls.VersionName(cs.Version)
	p.Cipher = tls.CipherSuiteName(cs.CipherSuite)
	p.Group = cs.CurveID.String()
	p.PostQuantum = PostQuantum(cs.CurveID)
	p.Resumed = cs.DidResume
}

// PostQuantum reports whether a key exchange includes ML-KEM.
func PostQuantum(id tls.CurveID) bool {
	switch id {
	case tls.X25519MLKEM768, tls.SecP256r1MLKEM768, tls.SecP384r1MLKEM1024:
		return true
	}
	return false
}

// Presented returns the certificates that the peer has sent, the leaf first, and the intermediates that the node has
// added. The result is read-only.
func (p *Peer) Presented() []*x509.Certificate { return p.presented }

// Chain returns Presented in DER.
func (p *Peer) Chain() (der []byte) {
	for _, c := range p.presented {
		der = append(der, c.Raw...)
	}
	return der
}

// ParseChain returns the certificates of a result of Peer.Chain.
func ParseChain(der []byte) []*x509.Certificate {
	presented, _ := x509.ParseCertificates(der) // The handshake has parsed them before.
	return presented
}

// Who returns the attributes of the peer for log lines.
func (p *Peer) Who() []any {
	list := []any{"identity", string(p.Principal), "serial", p.Serial}
	if p.SPKI != [32]byte{} {
		list = append(list, "key", hex.EncodeToString(p.SPKI[:]))
	}
	return list
}
