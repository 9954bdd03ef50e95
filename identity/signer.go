package identity

import (
	"bytes"
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Signer is a certificate that signs statements, such as the lines of a node's audit log. It is immutable.
type Signer struct {
	chain []*x509.Certificate // the leaf first
	key   crypto.Signer       // nil after ParseSigner
}

// Signer returns the node's current certificate, with its key.
func (s *Source) Signer() *Signer {
	files := s.current.Load().files
	key, _ := files.cert.PrivateKey.(crypto.Signer) // crypto/tls requires every key to be one
	return &Signer{files.chain, key}
}

// Signer returns the client's current certificate, with its key.
func (s *ClientSource) Signer() *Signer {
	s.mu.Lock()
	defer s.mu.Unlock()
	key, _ := s.loaded.cert.PrivateKey.(crypto.Signer)
	chain, _ := x509.ParseCertificates(bytes.Join(s.loaded.cert.Certificate, nil)) // they were parsed before
	return &Signer{chain, key}
}

// SignedByClient returns the client that has signed a statement, if the client port would accept its certificate now.
// signer is the result of Signer.Bytes.
func (s *Source) SignedByClient(signer, statement, signature []byte) (Principal, error) {
	by, err := ParseSigner(signer)
	if err != nil {
		return "", err
	}
	p, err := s.examine(ClientPort, by.chain)
	if err == nil && !by.Signed(statement, signature) {
		err = errors.New("the signature does not match this statement")
	}
	return p.Principal, err
}

// ParseSigner reads what Bytes returned. The result can check signatures, but not sign.
func ParseSigner(der []byte) (*Signer, error) {
	chain, err := x509.ParseCertificates(der)
	if err == nil && len(chain) == 0 {
		err = errors.New("there is no certificate")
	}
	if err != nil {
		return nil, err
	}
	return &Signer{chain: chain}, nil
}

// Bytes returns the certificate and its intermediates, in DER.
func (s *Signer) Bytes() (der []byte) {
	for _, c := range s.chain {
		der = append(der, c.Raw...)
	}
	return der
}

// Equal reports whether both have the same certificate. other may be nil.
func (s *Signer) Equal(other *Signer) bool {
	return other != nil && bytes.Equal(s.chain[0].Raw, other.chain[0].Raw)
}

// Key returns the SHA-256 of the public key, in hexadecimal.
func (s *Signer) Key() string {
	key := SPKIHash(s.chain[0])
	return hex.EncodeToString(key[:])
}

// statementPrefix separates these signatures from others of the same key. The signature of a statement cannot pass for
// one in a TLS handshake or a signing request, nor the reverse.
const statementPrefix = "waxwing statement 1\n"

var statementAlgorithms = map[x509.PublicKeyAlgorithm]x509.SignatureAlgorithm{
	x509.ECDSA: x509.ECDSAWithSHA256, x509.RSA: x509.SHA256WithRSA, x509.Ed25519: x509.PureEd25519}

// Sign signs a statement. The signer must be from a Source or a ClientSource.
func (s *Signer) Sign(statement []byte) ([]byte, error) {
	hash := crypto.SHA256
	if s.chain[0].PublicKeyAlgorithm == x509.Ed25519 {
		hash = 0 // Ed25519 signs the message itself
	}
	return crypto.SignMessage(s.key, rand.Reader, append([]byte(statementPrefix), statement...), hash)
}

// Signed reports whether signature is from Sign with this statement. It does not say that the signer is trusted.
func (s *Signer) Signed(statement, signature []byte) bool {
	leaf := s.chain[0]
	return leaf.CheckSignature(statementAlgorithms[leaf.PublicKeyAlgorithm],
		append([]byte(statementPrefix), statement...), signature) == nil
}

// SignerTrust says which certificates may sign for a node.
type SignerTrust struct {
	Roots       []*x509.Certificate
	TrustDomain string // "" = any that the roots certify
	Rules       []Rule
	Revoked     Revocations
}

// SignerTrust returns what the node trusts now.
func (s *Source) SignerTrust() SignerTrust {
	return SignerTrust{Roots: s.current.Load().files.cas, TrustDomain: s.options.TrustDomain, Rules: s.options.Rules}
}

// WithRoot returns a copy that also trusts a root, given in DER. A root that cannot be parsed is ignored.
func (t SignerTrust) WithRoot(der []byte) SignerTrust {
	if root, err := x509.ParseCertificate(der); err == nil {
		t.Roots = append(slices.Clip(t.Roots), root)
	}
	return t
}

// Check returns why a certificate could not sign for a node at a time, or nil. The leaf's expiry is ignored, because
// statements outlive certificates and a node may start with an expired one. If t.Revoked lists the signer, the error is
// a *RefusedError with ReasonRevoked.
func (t SignerTrust) Check(s *Signer, node string, at time.Time) error {
	leaf := s.chain[0]
	if at.Before(leaf.NotBefore) || at.After(leaf.NotAfter) {
		at = leaf.NotAfter // verify the chain as of the leaf's last valid moment
	}

	// The node may have had a separate server certificate, so only the usage "client authentication" is required.
	roots := trust{roots: CertPool(t.Roots...), usages: usageRules{nodesAreClients: true}, domain: t.TrustDomain}
	chains, err := roots.verify(s.chain, peerUsages, at)
	if err != nil {
		return err
	}

	if uris, _ := identityURIs(leaf); t.TrustDomain == "" && len(uris) > 0 {
		t.TrustDomain = leaf.URIs[0].Host
	}

	id, err := identify(leaf, t.TrustDomain, t.Rules)
	if err != nil {
		return err
	}
	if id.Role != RoleBroker || id.Node != node {
		return fmt.Errorf("it is the certificate of %s, not of node %q", id.Principal, node)
	}

	// As in a handshake, one chain without a revoked certificate is enough.
	unrevoked := func(chain validChain) bool {
		return !slices.ContainsFunc(chain.certs, func(c chainCert) bool { return t.Revoked.whyRevoked(c) != "" })
	}
	identityRevoked := t.Revoked.has(identityTarget(id.Principal))
	if identityRevoked || !slices.ContainsFunc(chains, unrevoked) {
		return &RefusedError{Reason: ReasonRevoked, Identity: string(id.Principal)}
	}
	return nil
}
