package identity_test

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
)

var announcesDeltas = pkix.Extension{Id: []int{2, 5, 29, 46}, Value: []byte{0x30, 0}}

// listWith signs a list of the issuing CA, PEM, with extensions.
func (s *listScene) listWith(entries []x509.RevocationListEntry, extensions ...pkix.Extension) []byte {
	der, err := x509.CreateRevocationList(rand.Reader, &x509.RevocationList{Number: big.NewInt(listNumber.Add(1)),
		ThisUpdate: time.Now().Add(-time.Hour), NextUpdate: time.Now().Add(time.Hour),
		RevokedCertificateEntries: entries, ExtraExtensions: extensions}, s.issuing.cert, s.issuing.key)
	if err != nil {
		s.Fatal(err)
	}
	return pemOf("X509 CRL", der)
}

// deltaOf signs a delta CRL for the complete list with a number.
func (s *listScene) deltaOf(base int64, entries ...x509.RevocationListEntry) []byte {
	number, err := asn1.Marshal(base)
	if err != nil {
		s.Fatal(err)
	}
	return s.listWith(entries, pkix.Extension{Id: []int{2, 5, 29, 27}, Critical: true, Value: number})
}

func entryOf(c *x509.Certificate, reason int, extensions ...pkix.Extension) x509.RevocationListEntry {
	return x509.RevocationListEntry{SerialNumber: c.SerialNumber, RevocationTime: time.Now(), ReasonCode: reason,
		ExtraExtensions: extensions}
}

func TestListWithUnknownCriticalExtensionReplacesNothing(t *testing.T) {
	withEachSource(t, func(s *listScene) {
		unknown := pkix.Extension{Id: []int{1, 2, 3, 4}, Value: []byte{5, 0}}
		s.offer(s.listWith([]x509.RevocationListEntry{entryOf(s.bad.Leaf, 1, unknown)}, unknown))
		s.want("with an extension that is not critical", "", identity.ReasonRevoked)
		s.wantProblem("")

		unknown.Critical = true
		for where, list := range map[string][]byte{
			"in the list": s.listWith(nil, unknown),
			"in an entry": s.listWith([]x509.RevocationListEntry{entryOf(s.good.Leaf, 1, unknown)}),
		} {
			s.offer(list)
			s.want(where, "", identity.ReasonRevoked)
			s.wantProblem("critical extension 1.2.3.4")
		}
	})
}

func TestKeptListWithUnknownCriticalExtensionStaysInForce(t *testing.T) {
	withEachSource(t, func(s *listScene) {
		list := s.listWith([]x509.RevocationListEntry{entryOf(s.bad.Leaf, 1)},
			pkix.Extension{Id: []int{1, 2, 3, 4}, Critical: true, Value: []byte{5, 0}})
		if err := os.MkdirAll(s.options.CRLDir, 0o700); err != nil {
			s.Fatal(err)
		}
		rewrite(s.T, filepath.Join(s.options.CRLDir, "earlier.pem"), list)

		s.restart()
		s.want("after an upgrade", "", identity.ReasonRevoked)
	})
}

func TestDeltaListsAddRevocations(t *testing.T) {
	const deltaURL = "http://ca.example/delta"
	const removeFromCRL = 8

	withEachSource(t, func(s *listScene) {
		s.options.CRLURLs = append(s.options.CRLURLs, deltaURL)
		s.restart()
		offerDelta := func(list []byte) {
			s.source.OfferLists(deltaURL, list, nil)
			_ = s.source.Reload() // wantProblem checks the result
		}

		first := s.listWith(nil, announcesDeltas)
		base := listNumber.Load()
		s.offer(first)
		s.want("without a delta", "", "")
		s.wantProblem("publishes delta CRLs")

		offerDelta(s.deltaOf(base, entryOf(s.bad.Leaf, 1), entryOf(s.good.Leaf, removeFromCRL)))
		s.want("with a delta", "", identity.ReasonRevoked)
		s.wantProblem("")

		s.restart()
		s.want("after a restart", "", identity.ReasonRevoked)
		s.offer(first)

		// The next delta no longer has the revocation, and arrives before the complete list that has it.
		second := s.listWith([]x509.RevocationListEntry{entryOf(s.bad.Leaf, 1)}, announcesDeltas)
		offerDelta(s.deltaOf(listNumber.Load()))
		s.want("with a delta that is ahead", "", identity.ReasonRevoked)
		s.wantProblem("needs the complete list")

		s.offer(second)
		s.want("with both", "", identity.ReasonRevoked)
		s.wantProblem("")
		if files := s.files("issuing-*"); len(files) != 2 || filepath.Ext(files[0]) == filepath.Ext(files[1]) {
			s.Errorf("the node keeps %q, want one complete list and one delta", files)
		}
	})
}

func TestDeltaListAloneIsNotEnoughToStart(t *testing.T) {
	withEachSource(t, func(s *listScene) {
		s.offer(s.deltaOf(1))
		s.wantProblem("delta CRL")

		if s.options.CRLFile != "" {
			if _, err := identity.Open(s.options); err == nil {
				s.Error("the node starts")
			}
		} else if !slices.Contains(s.source.UnfetchedListURLs(), listURL) {
			s.Error("the URL counts as fetched")
		}
	})
}

func TestDeltaThatIsAheadOfItsListLetsTheNodeStart(t *testing.T) {
	withEachSource(t, func(s *listScene) {
		complete := s.listWith(nil, announcesDeltas)
		s.offer(slices.Concat(complete, s.deltaOf(listNumber.Add(5), entryOf(s.bad.Leaf, 1))))

		s.restart()
		s.want("after a restart", "", identity.ReasonRevoked)
		if unfetched := s.source.UnfetchedListURLs(); len(unfetched) > 0 {
			s.Errorf("the node waits for %q", unfetched)
		}
	})
}

// The expiry of a delta counts only while the node takes that delta for the current one.
func TestDeltaThatIsOlderThanItsListIsSuperseded(t *testing.T) {
	withEachSource(t, func(s *listScene) {
		delta := s.deltaOf(1)
		s.offer(slices.Concat(delta, s.listWith(nil, announcesDeltas)))
		s.want("with both", "", "")
		s.wantProblem("publishes delta CRLs")
	})
}
