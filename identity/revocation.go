package identity

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/lineage"
)

// SerialKey identifies a certificate by issuer (RFC 2253) and serial number (lower-case hex).
type SerialKey struct {
	Issuer string
	Serial string
}

// Revocations is the replicated revocation list. It must not change after SetRevocations.
type Revocations struct {
	Version    uint64 // grows with each change; nodes of a cluster with the same version have the same list
	Identities map[Principal]struct{}
	SPKI       map[[32]byte]struct{}
	Serials    map[SerialKey]struct{} // keyed by lineage.Issuer and lineage.ID, so that an entry covers renewals
}

// Add adds an entry of the list, which has an identity, the hexadecimal hash of a key, or an issuer and a serial.
func (r *Revocations) Add(identity, spki, issuer, serial string) {
	if r.Identities == nil {
		r.Identities = map[Principal]struct{}{}
		r.SPKI = map[[32]byte]struct{}{}
		r.Serials = map[SerialKey]struct{}{}
	}

	switch hash, _ := hex.DecodeString(spki); {
	case identity != "":
		r.Identities[Principal(identity)] = struct{}{}
	case len(hash) == sha256.Size:
		r.SPKI[[32]byte(hash)] = struct{}{}
	case serial != "":
		r.Serials[SerialKey{lineage.Issuer(issuer, serial), lineage.ID(serial)}] = struct{}{}
	}
}

// whyRevoked says how a certificate is revoked, by this list or by a CRL. It returns "" if it is not.
func (r *Revocations) whyRevoked(c chainCert) string {
	if _, ok := r.SPKI[c.spki]; ok {
		return "the key is revoked"
	}

	// A serial number from Waxwing's CA may be listed under the issuer "", which stands for every issuer.
	for _, issuer := range []string{c.serial.Issuer, lineage.Issuer(c.serial.Issuer, c.serial.Serial)} {
		if _, ok := r.Serials[SerialKey{issuer, lineage.ID(c.serial.Serial)}]; ok {
			return fmt.Sprintf("the certificate with serial %s is revoked", c.serial.Serial)
		}
	}

	if c.listed {
		return fmt.Sprintf("the certificate with serial %s is on the revocation list of its issuer", c.serial.Serial)
	}
	return ""
}

// Revoked reports whether a client with this Peer.Chain is refused because of a revocation, of whatever kind.
func (s *Source) Revoked(chain []byte) bool {
	presented, _ := x509.ParseCertificates(chain) // they were parsed before
	_, err := s.examine(ClientPort, presented)
	refused, ok := errors.AsType[*RefusedError](err)
	return ok && refused.Reason == ReasonRevoked
}

// WouldRefuse reports whether replacing the revocation list by r would end the connection of p, which is accepted now.
// If p is nil, it reports whether other nodes would begin to refuse this one. It applies the rules of a handshake to
// the whole chain.
func (s *Source) WouldRefuse(r Revocations, p *Peer) bool {
	current := s.current.Load()
	port := PeerPort
	id := current.self
	chain := current.files.chain
	if p != nil {
		port = p.port
		id = ID{Principal: p.Principal, Role: p.Role, Node: p.Node}
		chain = p.presented
	}

	refuses := func(snap *snapshot) bool {
		_, err := snap.checkChain(port, id, chain)
		return err != nil || snap.checkIdentity(port, id) != nil
	}

	next := *current
	next.revoked = &r
	return refuses(&next) && !refuses(current)
}

// Authorities returns the SPKIHash of each CA in a client's verified chain, its issuer first and the root last. If
// there are several chains, it takes the one with the newest root. The result is empty if the client is no longer
// accepted.
func (s *Source) Authorities(p *Peer) (keys [][32]byte) {
	snap := s.current.Load()
	id := ID{Principal: p.Principal, Role: p.Role, Node: p.Node}
	newest := -1

	// The callback only visits the valid chains. After an error there are none, and keys stays empty.
	_, _ = verifyChain(snap.clients, p.presented, snap.trust, clientUsages, func(c *validChain) error {
		root := slices.IndexFunc(snap.files.cas, func(r *x509.Certificate) bool {
			return SPKIHash(r) == c.certs[len(c.certs)-1].spki
		})
		if snap.refuseChain(id, c) != nil || root < 0 {
			return nil
		}

		if newest < 0 || snap.files.cas[root].NotBefore.After(snap.files.cas[newest].NotBefore) {
			newest, keys = root, nil
			for _, ca := range c.certs[1:] {
				keys = append(keys, ca.spki)
			}
		}
		return nil
	})

	return keys
}
