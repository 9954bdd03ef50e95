package identity

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"

	"github.com/waxwing-mq/waxwing/identity/dname"
	"github.com/waxwing-mq/waxwing/identity/renewalchain"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/principal"
)

// SerialKey identifies a certificate by issuer (RFC 2253) and serial number (lower-case hex). Revocations.Add also
// takes other notations of the issuer.
type SerialKey struct {
	Issuer string
	Serial string
}

// Revocations is the replicated revocation list. It must not change after SetRevocations; change a Clone instead.
type Revocations struct {
	Version uint64 // grows with each change; nodes of a cluster with the same version have the same list

	// targets counts the entries for each target. Several can have the same one, such as the serials of two renewals.
	targets btree.Tree[string, int]
}

func identityTarget(p Principal) string { return "i" + string(p) }
func keyTarget(hash [32]byte) string    { return "k" + string(hash[:]) }

// serialTarget names the renewal chain, so that an entry covers renewals.
func serialTarget(issuer, serial string) string { return "s" + renewalchain.ID(serial) + " " + issuer }

// Clone returns a list that can be changed while r is in use. It takes constant time. r must not change afterwards.
func (r *Revocations) Clone() Revocations {
	clone := *r
	btree.Freeze(&clone.targets)
	return clone
}

// Add adds an entry of the list, which has an identity, the hexadecimal hash of a key, or an issuer and a serial.
func (r *Revocations) Add(identity, spki, issuer, serial string) {
	r.count(identity, spki, issuer, serial, 1)
}

// Remove undoes one Add with the same arguments.
func (r *Revocations) Remove(identity, spki, issuer, serial string) {
	r.count(identity, spki, issuer, serial, -1)
}

func (r *Revocations) count(identity, spki, issuer, serial string, change int) {
	var target string
	switch hash, _ := hex.DecodeString(spki); {
	case identity != "":
		target = identityTarget(Principal(identity))
	case len(hash) == sha256.Size:
		target = keyTarget([32]byte(hash))
	case serial != "":
		target = serialTarget(dname.Key(renewalchain.Issuer(issuer, serial)), serial)
	default:
		return
	}

	entries, _ := btree.Get(&r.targets, target)
	if entries+change > 0 {
		btree.Set(&r.targets, target, entries+change)
	} else {
		btree.Delete(&r.targets, target)
	}
}

func (r *Revocations) has(target string) bool {
	_, ok := btree.Get(&r.targets, target)
	return ok
}

// whyRevoked says how a certificate is revoked, by this list or by a CRL. It returns "" if it is not.
func (r *Revocations) whyRevoked(c chainCert) string {
	if r.has(keyTarget(c.spki)) {
		return "the key is revoked"
	}

	// A serial number from Waxwing's CA may be listed under the issuer "", which stands for every issuer.
	for _, issuer := range []string{c.serial.Issuer, c.issuerKey, renewalchain.Issuer(c.serial.Issuer, c.serial.Serial)} {
		if r.has(serialTarget(issuer, c.serial.Serial)) {
			return fmt.Sprintf("the certificate with serial %s is revoked", c.serial.Serial)
		}
	}

	if c.listed {
		return fmt.Sprintf("the certificate with serial %s is on the revocation list of its issuer", c.serial.Serial)
	}
	return ""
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
	id := ID{Principal: p.Principal, Role: p.Role, Node: p.Node}
	chain, accepted := s.current.Load().preferredChain(id, p.presented)
	if !accepted {
		return nil
	}

	for _, ca := range chain.certs[1:] {
		keys = append(keys, ca.spki)
	}
	return keys
}

// CheckRevocable returns an error if a revocation with this identity or issuer could match no certificate anywhere.
// Either may be empty.
func CheckRevocable(identity, issuer string) error {
	if err := dname.Check(issuer); err != nil && issuer != "" {
		return fmt.Errorf("issuer %.300q: %w; copy it from 'waxwing cert inspect', or use 'waxwing cert revoke FILE'",
			issuer, err)
	}
	if identity == "" {
		return nil
	}

	var err error
	switch scheme, segments := principal.Split(identity); scheme {
	case "":
		err = errors.New("it must begin with spiffe://, dns:, cn: or email:, and be given in full")
	case principal.SPIFFE:
		_, err = ParseID(identity, segments[0])
	default:
		err = principal.CheckName(principal.Fold(identity))
	}
	if err != nil {
		return fmt.Errorf("identity %.300q: %w; copy it from 'waxwing clients'", identity, err)
	}
	return nil
}

// CheckAssignable returns an error if this node gives a well-formed identity to no certificate.
func (s *Source) CheckAssignable(identity string) error {
	if strings.HasPrefix(identity, principal.SPIFFE) {
		_, err := ParseID(identity, s.options.TrustDomain)
		return err
	}

	from, name, _ := strings.Cut(identity, ":")
	for _, r := range s.options.Rules {
		star, matches := r.matches(name)
		switch {
		case r.From != from || !matches:
			continue
		case r.Node == "":
			return nil
		}
		return fmt.Errorf("it names the node %s", BrokerID(s.options.TrustDomain, strings.Replace(r.Node, "*", star, 1)))
	}
	return errors.New("no identity rule matches it")
}

// Issuers returns the names of the CAs in this node's files, and of their issuers.
func (s *Source) Issuers() (names []string) {
	files := s.current.Load().files
	for _, c := range files.cas {
		names = append(names, c.Subject.String(), c.Issuer.String())
	}
	for _, c := range files.chain {
		names = append(names, c.Issuer.String())
	}
	return names
}
