package ca

import (
	"crypto/x509"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"
)

// Hosts limit the names that certificates may have. An entry is a DNS name, "*." and a domain for all names below that
// domain, an IP address, or a network such as 10.0.0.0/8.
type Hosts []string

var hostPattern = regexp.MustCompile(`^(\*\.)?([\w-]{1,63}\.)*[\w-]*[A-Za-z][\w-]*$`)

// Check returns an error for the first entry that has none of these forms.
func (h Hosts) Check() error {
	for _, entry := range h {
		if network(entry) == nil && !hostPattern.MatchString(entry) {
			return fmt.Errorf("%q is not like n1.example.org, *.example.org, 10.0.0.1 or 10.0.0.0/8", entry)
		}
	}
	return nil
}

// Refused returns the first of the DNS names and IP addresses that no entry allows.
func (h Hosts) Refused(hosts []string) (host string, found bool) {
	for _, host := range hosts {
		if !slices.ContainsFunc(h, func(entry string) bool { return allows(entry, host) }) {
			return host, true
		}
	}
	return "", false
}

// allows reports whether one entry of Hosts covers a host. An IP address never matches a DNS entry, nor the reverse.
func allows(entry, host string) bool {
	if n, ip := network(entry), net.ParseIP(host); n != nil || ip != nil {
		return n != nil && n.Contains(ip)
	}
	entry, host = strings.ToLower(entry), strings.ToLower(host)
	return entry == host || strings.HasPrefix(entry, "*.") && strings.HasSuffix(host, entry[1:])
}

// network parses an entry as a network; an IP address is a network of one. It returns nil for any other entry.
func network(entry string) *net.IPNet {
	if ip, err := netip.ParseAddr(entry); err == nil {
		entry = netip.PrefixFrom(ip.Unmap(), ip.Unmap().BitLen()).String()
	}
	_, n, _ := net.ParseCIDR(entry)
	return n
}

// HostsOf returns DNS names and IP addresses as one list.
func HostsOf(dns []string, ips []net.IP) []string {
	hosts := slices.Clone(dns)
	for _, ip := range ips {
		hosts = append(hosts, ip.String())
	}
	return hosts
}

// constraints returns a certificate that has only the name constraints for h. X.509 constraints always permit a domain
// together with the names below it, so "*." makes no difference.
func (h Hosts) constraints() *x509.Certificate {
	c := &x509.Certificate{}
	for _, entry := range h {
		if n := network(entry); n != nil {
			c.PermittedIPRanges = append(c.PermittedIPRanges, n)
		} else {
			c.PermittedDNSDomains = append(c.PermittedDNSDomains, strings.TrimPrefix(entry, "*."))
		}
	}

	// A kind of name without any constraint would be unlimited. So if h lists only one kind, forbid the other.
	if len(h) > 0 && c.PermittedIPRanges == nil {
		c.ExcludedIPRanges = []*net.IPNet{network("0.0.0.0/0"), network("::/0")}
	}
	if len(h) > 0 && c.PermittedDNSDomains == nil {
		c.PermittedDNSDomains = []string{"invalid"} // reserved by RFC 2606
	}
	return c
}

// CheckHosts returns an error if the CA's name constraints exclude one of the DNS names and IP addresses.
func (a *Authority) CheckHosts(hosts []string) error {
	var permitted Hosts
	for _, domain := range a.issuing.PermittedDNSDomains {
		permitted = append(permitted, domain, "*."+domain)
	}
	for _, n := range a.issuing.PermittedIPRanges {
		permitted = append(permitted, n.String())
	}
	if host, found := permitted.Refused(hosts); found && permitted != nil {
		return fmt.Errorf("the name constraints of the CA do not permit %s, only %s", host, strings.Join(permitted, " "))
	}
	return nil
}
