package identity

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"strings"
)

// commonNamePrefix begins a server name that is compared with the common name, such as cn:*.brokers.example.com. Many
// CAs do not check common names, so a client must ask for this.
const commonNamePrefix = "cn:"

// checkServerName returns why a certificate is not for a server name.
func checkServerName(leaf *x509.Certificate, name string) error {
	match, byCommonName := strings.CutPrefix(name, commonNamePrefix)
	if !byCommonName {
		return leaf.VerifyHostname(name)
	}

	_, ok := Rule{From: "cn", Match: match}.matches(onlyCommonName(leaf))
	tooBroad := strings.Trim(match, "*") == "" // a bare "*" would accept every common name
	if !ok || tooBroad {
		names := cmp.Or(strings.Join(ServerNames(leaf), ", "), "nothing")
		return fmt.Errorf("it is for %s, but the server name is %s", names, name)
	}
	return nil
}

// onlyCommonName returns the common name of a certificate that has no other name, or "". If there are others, the CA
// may have checked only those.
func onlyCommonName(c *x509.Certificate) string {
	names := commonNames(c)
	if len(names) != 1 || len(c.DNSNames)+len(c.IPAddresses)+len(c.EmailAddresses)+len(c.URIs) > 0 {
		return ""
	}
	return names[0]
}

// ServerNames lists the server names with which a client accepts a certificate.
func ServerNames(c *x509.Certificate) []string {
	if name := onlyCommonName(c); name != "" {
		return []string{commonNamePrefix + name}
	}
	names := append([]string(nil), c.DNSNames...)
	for _, ip := range c.IPAddresses {
		names = append(names, ip.String())
	}
	return names
}
