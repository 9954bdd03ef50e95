package identity

import (
	"crypto/tls"
	"crypto/x509"
	"strconv"
	"strings"

	"github.com/waxwing-mq/waxwing/identity/renewalchain"
)

// ExchangeMarkPrefix begins the organizational unit of a certificate that was issued for an OIDC token. The rest of
// that unit is its mark, by which the policy recognises the rule that has allowed it (docs/internals/identity.md).
const ExchangeMarkPrefix = "OIDC "

// ExchangeMark returns the mark of a certificate that Waxwing's CA has issued for an OIDC token, and otherwise "".
func ExchangeMark(c *x509.Certificate) string {
	mark := unitAfter(c, ExchangeMarkPrefix)

	// A company's CA may well have a unit such as "OIDC team".
	if mark == "" || !renewalchain.IsWaxwingSerial(SerialText(c.SerialNumber)) {
		return ""
	}
	return mark
}

// These prefixes begin further organizational units of such a certificate.
const (
	ExchangePolicyPrefix = "policy version " // is followed by ExchangePolicy, in decimal
	ExchangeTenantPrefix = "tenant "         // is followed by ExchangeTenant, unless that is empty
)

// ExchangePolicy returns the policy version under which a certificate with a mark was issued, or 0 if it names none.
func ExchangePolicy(c *x509.Certificate) uint64 {
	version, _ := strconv.ParseUint(unitAfter(c, ExchangePolicyPrefix), 10, 64)
	return version
}

// ExchangeTenant returns the policy.Grant.Tenant of a certificate with a mark.
func ExchangeTenant(c *x509.Certificate) string { return unitAfter(c, ExchangeTenantPrefix) }

// unitAfter returns the rest of the organizational unit that begins with a prefix, or "".
func unitAfter(c *x509.Certificate, prefix string) string {
	for _, unit := range c.Subject.OrganizationalUnit {
		if rest, ok := strings.CutPrefix(unit, prefix); ok {
			return rest
		}
	}
	return ""
}

// ExchangeConfig returns the config of a client that has only a token of its platform. The handshake succeeds only if
// the server is a broker under one of the roots, so the token reaches nobody else. An empty trustDomain accepts any.
func ExchangeConfig(roots []*x509.Certificate, trustDomain, serverName string) *tls.Config {
	f := &clientFiles{trust: trust{roots: CertPool(roots...), domain: trustDomain}, verified: new(chainCache)}
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		ServerName:         serverName,
		NextProtos:         []string{ALPNEnroll},
		InsecureSkipVerify: true, // VerifyConnection checks all that crypto/tls would, and also knows common names.
		VerifyConnection:   func(cs tls.ConnectionState) error { return f.verifyServer(cs, serverName) },
	}
}
