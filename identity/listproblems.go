package identity

import (
	"crypto/x509"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

// ListProblems says why revocations of a CA cannot arrive, in sentences for the operator. It is empty if all is well.
// It does not wait for a disk or the network.
func (s *Source) ListProblems() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.listProblemsLocked()
}

func (s *Source) listProblemsLocked() []string {
	files := s.current.Load().files
	now := time.Now()
	problems := slices.Clone(s.listProblems)

	for _, l := range stale(files.lists, now) {
		problems = append(problems, fmt.Sprintf("the revocation list of %s is past its next update since %s; get a new "+
			"one from its issuer, or remove %s if that CA is no longer used", l.Issuer,
			l.NextUpdate.UTC().Format(time.RFC3339), listFolder(s.options.CRLDir).path(l)))
	}

	// The list of an unrelated CA looks like that of an issuer whose first client is still to come. That is normal beside
	// a list that counts, as when an intermediate is replaced.
	counts := func(l activeList) bool { return !l.superseded && l.knownSigner() != nil }
	waiting := offeredUnverified(files.lists)
	if len(waiting) > 0 && !slices.ContainsFunc(files.lists, counts) {
		problems = append(problems, fmt.Sprintf("no revocation list from tls.crl or tls.crl_urls can be verified yet: "+
			"neither the node's files nor a client has shown the CA %s; if it issues none of your certificates, correct "+
			"tls.crl or tls.crl_urls", waiting[0].Issuer))
	}

	problems = append(problems, withoutDeltas(files.lists)...)
	problems = append(problems, s.options.named.withoutList(files.lists, now)...)

	// Anybody on the way to a URL can choose the names in a list, and their number.
	problems = problems[:min(len(problems), problemsMax)]
	for i := range problems {
		problems[i] = Printable(problems[i], problemBytesMax)
	}
	return problems
}

// Limits of ListProblems.
const (
	problemsMax     = 8
	problemBytesMax = 600
)

// namedPoints remembers the distribution points that verified certificates name (RFC 5280, section 4.2.1.13). Nothing
// is ever fetched from them, because whoever gets a certificate could then make the node send requests.
type namedPoints struct {
	mu     sync.Mutex
	points map[string]*namedPoint // Guarded by mu. The keys are the issuer's key and the URLs.
}

// namedPoint is where an issuer publishes the revocations of some certificates.
type namedPoint struct {
	issuer *x509.Certificate
	urls   []string
	until  time.Time // when the last of these certificates expires
}

// namedPointsMax limits namedPoints. A CA may have very many points, and a few are enough for a warning.
const namedPointsMax = 256

// note remembers the issuer of a certificate with its distribution points, which may be none.
func (n *namedPoints) note(c, issuer *x509.Certificate) {
	if n == nil {
		return
	}

	n.mu.Lock()
	defer n.mu.Unlock()

	key := string(issuer.RawSubjectPublicKeyInfo) + strings.Join(c.CRLDistributionPoints, " ")
	if n.points[key] == nil && len(n.points) < namedPointsMax {
		n.points[key] = &namedPoint{issuer: issuer, urls: c.CRLDistributionPoints}
	}
	if point := n.points[key]; point != nil && c.NotAfter.After(point.until) {
		point.until = c.NotAfter
	}
}

// withoutList describes the points of valid certificates for which no source has a list.
func (n *namedPoints) withoutList(lists []activeList, now time.Time) (problems []string) {
	n.mu.Lock()
	maps.DeleteFunc(n.points, func(_ string, point *namedPoint) bool { return now.After(point.until) })
	points := slices.Collect(maps.Values(n.points))
	n.mu.Unlock()

	for _, point := range points {
		if len(point.urls) == 0 {
			if hasOnlyListsOfOtherKeys(point.issuer, lists) {
				problems = append(problems, fmt.Sprintf("the lists of %s come from another key than some of its valid "+
					"certificates, so they cannot revoke those; add the list of that key to tls.crl or tls.crl_urls, or use "+
					"'waxwing cert revoke'", point.issuer.Subject))
			}
			continue
		}

		covers := func(l activeList) bool { return l.isAt(point.urls) && l.signedBy(point.issuer) }
		isRenewed := func(l activeList) bool { return covers(l) && !l.superseded }

		switch {
		case slices.ContainsFunc(lists, isRenewed):
		case slices.ContainsFunc(lists, covers):
			problems = append(problems, fmt.Sprintf("certificates of %s are still valid, but no source offers their "+
				"list any more, so new revocations cannot arrive; add the URL of that issuer to tls.crl_urls",
				point.issuer.Subject))
		default:
			problems = append(problems, fmt.Sprintf("certificates of %s name the distribution point %s, but the node has "+
				"no list for it, so it accepts those that the CA has revoked; add the URL to tls.crl_urls",
				point.issuer.Subject, point.urls[0]))
		}
	}

	slices.Sort(problems)
	return problems
}

// hasOnlyListsOfOtherKeys reports whether the sources offer lists under the name of a CA, but none that it has signed.
// That happens if a CA gets a new key, and its operator expects the new lists to cover the old certificates.
func hasOnlyListsOfOtherKeys(issuer *x509.Certificate, lists []activeList) bool {
	hasName := func(l activeList) bool { return !l.superseded && l.names(issuer) }
	isSigned := func(l activeList) bool { return !l.superseded && l.signedBy(issuer) }
	return slices.ContainsFunc(lists, hasName) && !slices.ContainsFunc(lists, isSigned)
}
