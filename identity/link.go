package identity

import (
	"crypto/x509"
	"slices"
	"sync"

	"github.com/waxwing-mq/waxwing/identity/dname"
	"github.com/waxwing-mq/waxwing/identity/renewalchain"
)

// Link names one certificate of a chain in all the ways in which it can be revoked. Links can be checked long after
// their certificates have expired.
type Link struct {
	SerialKey
	SPKI [32]byte
}

// LinkOf returns the link of a certificate.
func LinkOf(c *x509.Certificate) Link {
	return Link{SerialKey{c.Issuer.String(), SerialText(c.SerialNumber)}, SPKIHash(c)}
}

// Links returns the verified chain of a client, from its leaf to the root. If the chain cannot be verified any more,
// the result is that of KnownLinks. presented must not be empty.
func (s *Source) Links(who Principal, presented []*x509.Certificate) (links []Link) {
	chain, _ := s.current.Load().preferredChain(ID{Principal: who, Role: RoleClient}, presented)
	if chain == nil {
		return s.KnownLinks(LinkOf(presented[0]))
	}

	for _, c := range chain.certs {
		links = append(links, Link{c.serial, c.spki})
	}
	return links
}

// preferredChain returns the accepted chain of a client that has the newest root. If all its valid chains are refused,
// it returns one of them. Without a valid chain it returns nil.
func (s *snapshot) preferredChain(id ID, presented []*x509.Certificate) (chain *validChain, accepted bool) {
	var newest *x509.Certificate

	// The callback only visits the valid chains. After an error there are none.
	_, _ = verifyChain(s.clients, presented, s.trust, clientUsages, func(c *validChain) error {
		if chain == nil {
			chain = c
		}

		root := slices.IndexFunc(s.files.cas, func(r *x509.Certificate) bool {
			return SPKIHash(r) == c.certs[len(c.certs)-1].spki
		})
		if root < 0 || s.refuseChain(id, c) != nil {
			return nil
		}

		if newest == nil || s.files.cas[root].NotBefore.After(newest.NotBefore) {
			newest = s.files.cas[root]
			chain = c
		}
		return nil
	})

	return chain, newest != nil
}

// KnownLinks returns a leaf, followed by those of its CAs that this node has in its files or has seen in a verified
// chain. It knows a CA only by its name, so it stops at a name that several keys have.
func (s *Source) KnownLinks(leaf Link) []Link {
	inFiles := s.current.Load().files.knownCAs()
	links := []Link{leaf}
	for {
		name := links[len(links)-1].Issuer
		named := s.options.seenCAs.named(name)
		for _, c := range inFiles {
			if c.Subject.String() == name {
				named = append(named, LinkOf(c))
			}
		}

		isOtherKey := func(other Link) bool { return other.SPKI != named[0].SPKI }
		if len(named) == 0 || slices.ContainsFunc(named, isOtherKey) || slices.Contains(links, named[0]) {
			return links
		}
		links = append(links, named[0])
	}
}

// seenCAs are the CAs of the chains that a node has verified since its start. It is safe for concurrent use.
type seenCAs struct {
	mu       sync.Mutex
	subjects map[Link]string // Guarded by mu.
}

// seenCAsMax is the size at which seenCAs takes no further CAs.
const seenCAsMax = 1000

// note adds the CAs of a chain. s may be nil.
func (s *seenCAs) note(chain *validChain) {
	if s == nil {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	for i, c := range chain.certs[1:] {
		if len(s.subjects) < seenCAsMax {
			s.subjects[Link{c.serial, c.spki}] = chain.certs[i].serial.Issuer
		}
	}
}

func (s *seenCAs) named(subject string) (links []Link) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for link, name := range s.subjects {
		if name == subject {
			links = append(links, link)
		}
	}
	return links
}

func (m *material) knownCAs() []*x509.Certificate {
	return slices.Concat(m.chain[1:], m.signers, m.cas)
}

// LinkRevoked reports whether chain[i] is on the replicated revocation list, or on a CRL of its issuer.
func (s *Source) LinkRevoked(chain []Link, i int) bool {
	snap := s.current.Load()
	link := chain[i]
	c := chainCert{serial: link.SerialKey, issuerKey: dname.Key(link.Issuer), spki: link.SPKI}

	c.listed = slices.ContainsFunc(snap.files.lists, func(l activeList) bool {
		return l.claims(link.Serial) && snap.files.isListOf(l, c.issuerKey, chain[i+1:])
	})
	return snap.revoked.whyRevoked(c) != ""
}

// isListOf reports whether a CRL is from the CA with a dname.Key. above begins with that CA's link, unless it is empty.
//
// A node that has never seen the CA's certificate cannot verify the list, and goes by the name. Otherwise a revoked
// client would escape its CRL whenever such a node leads.
func (m *material) isListOf(l activeList, issuerName string, above []Link) bool {
	signer := l.knownSigner()
	if len(above) > 0 && signer != nil {
		return SPKIHash(signer) == above[0].SPKI
	}

	if len(above) > 0 {
		known := m.knownCAs()
		i := slices.IndexFunc(known, func(c *x509.Certificate) bool { return SPKIHash(c) == above[0].SPKI })
		if i >= 0 {
			return l.signedBy(known[i])
		}
	}
	return l.knownFlaw() == nil && dname.Key(l.Issuer.String()) == issuerName
}

// claims reports whether the list has the renewal chain of a serial number, even if the list is not verified.
func (l *revocationList) claims(serial string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	serials := l.serials
	if l.signer == nil {
		if l.claimed == nil {
			l.claimed = serialsOf(l.Raw)
		}
		serials = l.claimed
	}

	_, has := serials[renewalchain.ID(serial)]
	return has
}
