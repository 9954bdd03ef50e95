package identity

import (
	"bytes"
	"cmp"
	"encoding/asn1"
	"errors"
	"fmt"
	"slices"
)

// Extensions of a list (RFC 5280, section 5.2).
var (
	oidDelta        = asn1.ObjectIdentifier{2, 5, 29, 27} // marks a list that only has the changes since another one
	oidIssuingPoint = asn1.ObjectIdentifier{2, 5, 29, 28}
	oidFreshest     = asn1.ObjectIdentifier{2, 5, 29, 46} // says where the delta CRLs are

	// crypto/x509 reads these, or they change no verdict: the CRL number, the authority key identifier, and an entry's
	// reason and invalidity date.
	oidsHarmless = []asn1.ObjectIdentifier{{2, 5, 29, 20}, {2, 5, 29, 35}, {2, 5, 29, 21}, {2, 5, 29, 24}}
)

// reasonRemoveFromCRL marks an entry of a delta CRL that revokes nothing, but ends a hold (RFC 5280, section 5.3.1).
const reasonRemoveFromCRL = 8

// readExtensions sets the fields of a list that come from its extensions, and from those of its entries.
func (l *revocationList) readExtensions() error {
	for _, e := range l.Extensions {
		switch {
		case e.Id.Equal(oidDelta):
			if _, err := asn1.Unmarshal(e.Value, &l.base); err != nil || l.base.BitLen() > listNumberBitsMax {
				return errors.New("it is a delta CRL without a valid base CRL number; get the list from its CA again")
			}
		case e.Id.Equal(oidIssuingPoint):
			l.point = e.Value
			l.urls = urlsOfPoint(e.Value)
		case e.Id.Equal(oidFreshest):
			l.hasDeltas = true
		case e.Critical && !slices.ContainsFunc(oidsHarmless, e.Id.Equal):
			l.unsupported = e.Id
		}
	}

	for _, entry := range l.RevokedCertificateEntries {
		for _, e := range entry.Extensions {
			if e.Critical && !slices.ContainsFunc(oidsHarmless, e.Id.Equal) {
				l.unsupported = e.Id
			}
		}
	}
	return nil
}

// refuseUnsupported takes the lists out of a source that RFC 5280, sections 5.2 and 5.3, forbids the node to use.
func (s *listSource) refuseUnsupported(name string) {
	isUnsupported := func(l *revocationList) bool { return l.unsupported != nil }
	if i := slices.IndexFunc(s.lists, isUnsupported); i >= 0 {
		s.err = errors.Join(s.err, fmt.Errorf("%s: the revocation list of %s has the unsupported critical extension "+
			"%.64s; let the CA publish a list without it", name, s.lists[i].Issuer, s.lists[i].unsupported))
		s.lists = slices.DeleteFunc(s.lists, isUnsupported)
	}
}

// completeListsFor returns the usable complete lists of the issuer of l.
func (s *listStore) completeListsFor(l *revocationList) []*keptList {
	return slices.DeleteFunc(slices.Clone(s.kept), func(k *keptList) bool {
		return k.base != nil || !bytes.Equal(k.RawIssuer, l.RawIssuer) || k.knownFlaw() != nil
	})
}

// isLoneDelta reports whether l is a delta CRL, and the store has no complete list of its issuer.
func (s *listStore) isLoneDelta(l *revocationList) bool {
	return l.base != nil && len(s.completeListsFor(l)) == 0
}

// lacksBase reports whether l is a delta CRL, and the store has no complete list that is new enough for it.
func (s *listStore) lacksBase(l *revocationList) bool {
	return l.base != nil && !slices.ContainsFunc(s.completeListsFor(l), func(k *keptList) bool {
		return k.Number != nil && k.Number.Cmp(l.base) >= 0
	})
}

// absorber returns the newest verified complete list that has all revocations of l, if l is a delta CRL, or nil.
func (s *listStore) absorber(l *revocationList) (newest *revocationList) {
	signer := l.knownSigner()
	if l.base == nil || signer == nil {
		return nil
	}

	for _, k := range s.completeListsFor(l) {
		if bytes.Equal(k.point, l.point) && k.signedBy(signer) && compareLists(k.revocationList, cmp.Or(newest, l)) >= 0 {
			newest = k.revocationList
		}
	}
	return newest
}

func errNeedsBase(source string, l *revocationList) error {
	return fmt.Errorf("%s: the delta CRL of %s needs the complete list number %v or later; add that to tls.crl or "+
		"tls.crl_urls", source, l.Issuer, l.base)
}

// withoutDeltas describes the complete lists whose delta CRLs no source offers.
func withoutDeltas(lists []activeList) (problems []string) {
	for _, l := range lists {
		isItsDelta := func(d activeList) bool {
			return d.base != nil && !d.superseded && bytes.Equal(d.RawIssuer, l.RawIssuer)
		}
		if l.hasDeltas && !l.superseded && l.knownSigner() != nil && !slices.ContainsFunc(lists, isItsDelta) {
			problems = append(problems, fmt.Sprintf("%s publishes delta CRLs, but the node has none, so revocations wait "+
				"for the next complete list; add the delta CRL to tls.crl or tls.crl_urls", l.Issuer))
		}
	}
	return problems
}
