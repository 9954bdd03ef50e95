package identity

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"crypto/x509"
	"encoding/asn1"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/identity/dname"
	"github.com/waxwing-mq/waxwing/identity/renewalchain"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// revocationList is one list from tls.crl or tls.crl_urls. It applies only to certificates that were signed with the
// same key as the list, whatever the name of their issuer is. So the issuer may be an intermediate that only clients
// present. The list is then used from the first verified chain that contains the issuer, and a forged list is never
// used.
type revocationList struct {
	*x509.RevocationList
	hash    [32]byte // of Raw
	point   []byte   // its issuing distribution point in DER; nil if it covers all certificates of its issuer
	urls    []string // the names in point
	entries int      // how many certificates it revokes

	base      *big.Int // for a delta CRL, the number of the complete list that it adds to; otherwise nil
	hasDeltas bool     // the issuer says that it also publishes delta CRLs

	// unsupported is a critical extension that the node cannot process, or nil. A source's list that has one is refused.
	// One in the folder stays in force, because an upgrade must not lift revocations.
	unsupported asn1.ObjectIdentifier

	mu         sync.Mutex
	signer     *x509.Certificate     // Guarded by mu. The CA that signed the list; nil = not seen yet.
	notSigners map[[32]byte]struct{} // Guarded by mu. Hashes of CAs that have the issuer's name, but did not sign it.
	flaw       error                 // Guarded by mu. Why the CA that the list names is not its signer.
	verified   chan struct{}         // Guarded by mu. It gets a signal when the signer is found; may be nil.

	// serials has the renewalchain.ID of each revoked serial number. It is set with signer and never changes afterwards.
	serials map[string]struct{}

	claimed map[string]struct{} // Guarded by mu. Like serials, for an unverified list; nil until claims needs it.
}

// listScope says which certificates a list covers. A newer list of the same scope and source replaces it.
type listScope struct {
	key   [32]byte // of the signer
	point string
	base  string // A delta CRL lacks the revocations in its base, so it replaces only those with the same base.
}

// scope returns the scope of a list, if its signer is known.
func (l *revocationList) scope() (_ listScope, verified bool) {
	signer := l.knownSigner()
	if signer == nil {
		return listScope{}, false
	}

	// A CA that gets another name for the same key has other certificates under each name.
	return listScope{SPKIHash(signer), string(l.RawIssuer) + string(l.point), l.base.String()}, true
}

// sameScope reports whether two lists are the same, or are known to cover the same certificates.
func (l *revocationList) sameScope(other *revocationList) bool {
	scope, verified := l.scope()
	otherScope, _ := other.scope()
	return l == other || verified && scope == otherScope
}

// compareLists orders two lists of one scope by their CRL numbers, and then by time (RFC 5280, section 5.2.3).
// Among lists of the same second, the longer one counts as newer, so that none lifts a revocation by chance.
func compareLists(a, b *revocationList) int {
	byNumber := 0
	if a.Number != nil && b.Number != nil {
		byNumber = a.Number.Cmp(b.Number)
	}

	return cmp.Or(byNumber, a.ThisUpdate.Compare(b.ThisUpdate), cmp.Compare(a.entries, b.entries),
		a.NextUpdate.Compare(b.NextUpdate))
}

func (l *revocationList) isExpired(now time.Time) bool {
	return !l.NextUpdate.IsZero() && now.After(l.NextUpdate)
}

// isAt reports whether a list of their issuer covers the certificates that name these distribution points.
func (l *revocationList) isAt(urls []string) bool {
	return len(l.urls) == 0 || slices.ContainsFunc(urls, func(url string) bool { return slices.Contains(l.urls, url) })
}

// notSignersMax is the size at which notSigners is emptied.
const notSignersMax = 100

// signedBy reports whether c is the issuer of the list. It remembers the answer for each c, because checking the
// signature means hashing the whole list.
func (l *revocationList) signedBy(c *x509.Certificate) bool {
	if !l.names(c) {
		return false
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	if l.signer != nil {
		sameKey := bytes.Equal(l.signer.RawSubjectPublicKeyInfo, c.RawSubjectPublicKeyInfo)

		// The signer completes the chains of clients, so a CA that was certified again replaces its old certificate.
		if sameKey && c.NotAfter.After(l.signer.NotAfter) && c.KeyUsage == l.signer.KeyUsage {
			l.signer = c
			tick.Wake(l.verified)
		}
		return sameKey
	}

	// Two certificates with one key can differ in whether they may sign lists.
	key := sha256.Sum256(c.Raw)
	if _, known := l.notSigners[key]; known {
		return false
	}

	err := l.CheckSignatureFrom(c)
	if err == nil {
		l.signer = c
		l.flaw = nil
		l.serials = serialsOf(l.Raw)
		tick.Wake(l.verified)
		return true
	}

	// The name alone proves nothing, because another CA may have the same one.
	if len(c.SubjectKeyId) > 0 && bytes.Equal(c.SubjectKeyId, l.AuthorityKeyId) {
		l.flaw = fmt.Errorf("its signature does not match the key that it names, or that CA may sign no lists: %w; get "+
			"the list from the CA again, and check that the CA's certificate has the key usage cRLSign", err)
	}

	if l.notSigners == nil || len(l.notSigners) >= notSignersMax {
		l.notSigners = map[[32]byte]struct{}{}
	}
	l.notSigners[key] = struct{}{}
	return false
}

// names reports whether the list names c as its issuer. Some CAs encode their name differently in lists and in their
// certificate (golang/go#53754). Comparing such names is slow, so it is done only if the list also names the key of c.
func (l *revocationList) names(c *x509.Certificate) bool {
	if bytes.Equal(l.RawIssuer, c.RawSubject) {
		return true
	}

	namesKey := len(c.SubjectKeyId) > 0 && bytes.Equal(c.SubjectKeyId, l.AuthorityKeyId)
	return namesKey && dname.Key(l.Issuer.String()) == dname.Key(c.Subject.String())
}

// knownSigner returns the issuer's certificate, or nil while it is unknown.
func (l *revocationList) knownSigner() *x509.Certificate {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.signer
}

// reportTo sets the channel that gets a signal when the signer is found.
func (l *revocationList) reportTo(verified chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.verified = verified
}

// knownFlaw returns why the list can never count, or nil if that is not known.
func (l *revocationList) knownFlaw() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.flaw
}

// lookUp reports whether a certificate is on a list of its issuer. end is when the issuer's lists are out of date, or
// zero for never.
//
// Each list that still has a source must be current. One without a source will never be renewed, so it must not lock
// everybody out: it counts for end only if the issuer has nothing better.
func lookUp(lists []activeList, c, issuer *x509.Certificate) (listed bool, end time.Time) {
	if issuer == nil {
		return false, end
	}

	var ends, endsOfGone []time.Time
	for _, l := range lists {
		if !l.signedBy(issuer) {
			continue
		}

		_, on := l.serials[renewalchain.ID(SerialText(c.SerialNumber))]
		listed = listed || on

		if l.superseded {
			endsOfGone = append(endsOfGone, l.NextUpdate)
		} else {
			ends = append(ends, l.NextUpdate)
		}
	}

	if len(ends) == 0 && len(endsOfGone) > 0 && !slices.ContainsFunc(endsOfGone, time.Time.IsZero) {
		return listed, slices.MaxFunc(endsOfGone, time.Time.Compare)
	}

	for _, next := range ends {
		end = earlier(end, next)
	}
	return listed, end
}

// listsMax is how many lists one file or URL can have.
const listsMax = 256

// parseLists reads the revocation lists of a file, PEM or DER. It returns the valid ones, and an error that names the
// others. It checks no signature.
func parseLists(where string, text []byte) (lists []*revocationList, err error) {
	ders, damage := pemBlocks(where, text, "X509 CRL")
	if len(ders) == 0 && damage == nil {
		ders = [][]byte{text} // no PEM, so take the file for one list in DER
	}

	if len(ders) > listsMax {
		return nil, fmt.Errorf("%s: there are %d revocation lists; at most %d are allowed; keep only the newest lists of "+
			"each CA", where, len(ders), listsMax)
	}

	errs := []error{damage}
	for i, der := range ders {
		l, err := parseList(der)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: revocation list %d: %w", where, i+1, err))
			continue
		}
		lists = append(lists, l)
	}

	return lists, errors.Join(errs...)
}

// Limits of the fields that are printed, which takes long for a large number.
const (
	listNumberBitsMax  = 160 // RFC 5280, section 5.2.3
	listIssuerBytesMax = 4096
)

// parseList parses one list in DER.
func parseList(der []byte) (*revocationList, error) {
	parsed, err := x509.ParseRevocationList(der)
	if err != nil {
		return nil, fmt.Errorf("%w; get the list from its CA again, as PEM or DER; it must have version 2, for which "+
			"openssl needs the setting crlnumber", err)
	}
	if len(parsed.RawIssuer) > listIssuerBytesMax || parsed.Number != nil && parsed.Number.BitLen() > listNumberBitsMax {
		return nil, errors.New("its number or the name of its issuer is too long; get a list whose CRL number has at " +
			"most 160 bits, and whose issuer name has at most 4096 bytes")
	}
	if a := parsed.SignatureAlgorithm; a == x509.SHA1WithRSA || a == x509.ECDSAWithSHA1 {
		return nil, fmt.Errorf("from %s: it is signed with SHA-1; sign it with SHA-256",
			parsed.Issuer)
	}

	l := &revocationList{RevocationList: parsed, hash: sha256.Sum256(parsed.Raw),
		entries: len(parsed.RevokedCertificateEntries)}
	if err := l.readExtensions(); err != nil {
		return nil, fmt.Errorf("from %s: %w", parsed.Issuer, err)
	}

	// This frees memory; serialsOf reads the entries again.
	l.RevokedCertificateEntries = nil
	l.RevokedCertificates = nil
	return l, nil
}

// serialsOf indexes the serial numbers of a list that parseList has accepted.
func serialsOf(der []byte) map[string]struct{} {
	parsed, _ := x509.ParseRevocationList(der) // It was parsed before.

	serials := make(map[string]struct{}, len(parsed.RevokedCertificateEntries))
	for _, e := range parsed.RevokedCertificateEntries {
		if e.ReasonCode != reasonRemoveFromCRL {
			serials[renewalchain.ID(SerialText(e.SerialNumber))] = struct{}{}
		}
	}
	return serials
}

// urlsOfPoint returns the URLs in an IssuingDistributionPoint. They only decide about a warning, so one that cannot be
// parsed has none.
func urlsOfPoint(der []byte) (urls []string) {
	var point struct {
		Name struct {
			FullName []asn1.RawValue `asn1:"optional,tag:0"`
		} `asn1:"optional,tag:0"`
	}
	if _, err := asn1.Unmarshal(der, &point); err != nil {
		return nil
	}

	const tagOfURL = 6
	for _, name := range point.Name.FullName {
		if name.Tag == tagOfURL {
			urls = append(urls, string(name.Bytes))
		}
	}
	return urls
}
