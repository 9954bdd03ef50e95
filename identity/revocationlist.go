package identity

import (
	"bytes"
	"crypto/x509"
	"encoding/asn1"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/identity/renewalchain"
)

// revocationList is one list from tls.crl. It applies only to certificates that were signed with the same key as the
// list, whatever the name of their issuer is. So the issuer may be an intermediate that only clients present. The list
// is then used from the first verified chain that contains the issuer, and a forged list is never used.
type revocationList struct {
	*x509.RevocationList
	serials map[string]struct{} // the renewalchain.ID of each revoked serial number

	mu        sync.Mutex
	signer    *x509.Certificate     // Guarded by mu. The CA that signed the list; nil = not seen yet.
	otherKeys map[[32]byte]struct{} // Guarded by mu. Keys of CAs that have the issuer's name, but did not sign it.
}

// otherKeysMax is the size at which otherKeys is emptied.
const otherKeysMax = 100

// signedBy reports whether c is the issuer of the list. It remembers the answer for each key, because checking the
// signature means hashing the whole list.
func (l *revocationList) signedBy(c *x509.Certificate) bool {
	if !bytes.Equal(l.RawIssuer, c.RawSubject) {
		return false
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	if l.signer != nil {
		return bytes.Equal(l.signer.RawSubjectPublicKeyInfo, c.RawSubjectPublicKeyInfo)
	}

	key := SPKIHash(c)
	if _, known := l.otherKeys[key]; known {
		return false
	}
	if l.CheckSignatureFrom(c) == nil {
		l.signer = c
		return true
	}

	if l.otherKeys == nil || len(l.otherKeys) >= otherKeysMax {
		l.otherKeys = map[[32]byte]struct{}{}
	}
	l.otherKeys[key] = struct{}{}
	return false
}

// knownSigner returns the issuer's certificate, or nil while it is unknown.
func (l *revocationList) knownSigner() *x509.Certificate {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.signer
}

// lookUp reports whether a certificate is on a list of its issuer. end is the earliest next update of the issuer's
// lists, or zero if there are none.
func lookUp(lists []*revocationList, c, issuer *x509.Certificate) (listed bool, end time.Time) {
	if issuer == nil {
		return false, end
	}

	for _, l := range lists {
		if !l.signedBy(issuer) {
			continue
		}
		_, on := l.serials[renewalchain.ID(SerialText(c.SerialNumber))]
		listed = listed || on
		end = earlier(end, l.NextUpdate)
	}

	return listed, end
}

// parseLists reads the revocation lists of a file, PEM or DER. It returns the valid ones, and an error that names the
// others.
func parseLists(where string, text []byte, issuers []*x509.Certificate) (lists []*revocationList, err error) {
	ders, damage := pemBlocks(where, text, "X509 CRL")
	if len(ders) == 0 && damage == nil {
		ders = [][]byte{text} // no PEM, so take the file for one list in DER
	}

	errs := []error{damage}
	for i, der := range ders {
		l, err := parseList(der, issuers)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: revocation list %d: %w", where, i+1, err))
			continue
		}
		lists = append(lists, l)
	}

	return lists, errors.Join(errs...)
}

// oidDelta is the extension that marks a delta CRL, which only lists changes since another list.
var oidDelta = asn1.ObjectIdentifier{2, 5, 29, 27}

// parseList parses one list in DER, and indexes its serial numbers.
func parseList(der []byte, issuers []*x509.Certificate) (*revocationList, error) {
	parsed, err := x509.ParseRevocationList(der)
	if err != nil {
		return nil, err
	}
	if a := parsed.SignatureAlgorithm; a == x509.SHA1WithRSA || a == x509.ECDSAWithSHA1 {
		return nil, fmt.Errorf("from %s: it is signed with SHA-1; sign it with SHA-256",
			parsed.Issuer)
	}

	// Taking a delta CRL for a complete list would forget the earlier revocations.
	for _, e := range parsed.Extensions {
		if e.Id.Equal(oidDelta) {
			return nil, fmt.Errorf("from %s: it is a delta CRL; provide the complete list",
				parsed.Issuer)
		}
	}

	l := &revocationList{RevocationList: parsed, serials: make(map[string]struct{},
		len(parsed.RevokedCertificateEntries))}
	for _, e := range parsed.RevokedCertificateEntries {
		l.serials[renewalchain.ID(SerialText(e.SerialNumber))] = struct{}{}
	}

	l.RevokedCertificateEntries = nil // frees memory; only serials is used from here on
	return l, l.checkSignature(issuers)
}

// checkSignature looks for the list's issuer among the known ones. It is an error if the issuer's key did not sign the
// list, but not if the issuer is unknown.
func (l *revocationList) checkSignature(issuers []*x509.Certificate) error {
	if slices.ContainsFunc(issuers, l.signedBy) {
		return nil
	}

	// The name alone proves nothing, because another CA may have the same one.
	for _, c := range issuers {
		sameName := bytes.Equal(c.RawSubject, l.RawIssuer)
		sameKeyID := len(c.SubjectKeyId) > 0 && bytes.Equal(c.SubjectKeyId, l.AuthorityKeyId)
		if sameName && sameKeyID {
			return fmt.Errorf("from %s: its signature does not match the key that it names", l.Issuer)
		}
	}
	return nil
}

// keepLists returns the lists to use after the file was reloaded. If the file has a damaged list, or one whose
// signature cannot be checked yet, each previous list stays in use until one from the same issuer replaces it. So a bad
// file cannot lift a revocation.
func keepLists(before, loaded []*revocationList, damaged bool) []*revocationList {
	if !damaged && !slices.ContainsFunc(loaded, func(l *revocationList) bool { return l.knownSigner() == nil }) {
		return loaded
	}

	kept := slices.Clone(loaded)
	for _, old := range before {
		if !slices.ContainsFunc(loaded, old.replacedBy) {
			kept = append(kept, old)
		}
	}
	return kept
}

// replacedBy reports whether another list has the same issuer. If the issuer is unknown, it compares the names.
func (l *revocationList) replacedBy(by *revocationList) bool {
	if signer := l.knownSigner(); signer != nil {
		return by.signedBy(signer)
	}
	return bytes.Equal(l.RawIssuer, by.RawIssuer)
}
