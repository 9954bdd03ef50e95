package identity

import (
	"crypto/x509"
	"fmt"
	"strings"
)

// TrustDomainPrefix begins the organizational unit in which a CA names its trust domain. A name constraint on URIs
// would say the same, but rustls refuses every certificate below one (docs/internals/identity.md).
const TrustDomainPrefix = "spiffe://"

// TrustDomainsOf returns the trust domains that a CA names in its subject. A CA of package ca names one.
func TrustDomainsOf(authority *x509.Certificate) (domains []string) {
	for _, unit := range authority.Subject.OrganizationalUnit {
		if domain, ok := strings.CutPrefix(unit, TrustDomainPrefix); ok {
			domains = append(domains, domain)
		}
	}
	return domains
}

// checkDomains refuses a verified chain in which a CA names another trust domain than the leaf's. The root counts too,
// because its key could sign an issuing CA that names any domain, or none.
func (t *trust) checkDomains(chain []*x509.Certificate) error {
	for _, claimed := range t.domainsOf(chain[0]) {
		for _, authority := range chain[1:] {
			for _, domain := range TrustDomainsOf(authority) {
				if claimed != domain {
					return &RefusedError{Reason: ReasonUntrusted, Detail: fmt.Sprintf("its CA %q certifies only the trust "+
						"domain %q; get a certificate from the CA of %q", authority.Subject.CommonName, domain, claimed)}
				}
			}
		}
	}
	return nil
}

// domainsOf returns the trust domains of a leaf's SPIFFE IDs. A leaf without one counts as in the verifier's domain,
// because a rule or its host name can make it a client or a node there.
func (t *trust) domainsOf(leaf *x509.Certificate) (domains []string) {
	for _, uri := range leaf.URIs {
		if uri.Scheme == "spiffe" {
			domains = append(domains, uri.Host)
		}
	}

	if len(domains) == 0 && t.domain != "" {
		return []string{t.domain}
	}
	return domains
}
