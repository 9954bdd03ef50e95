package ca

import (
	"bytes"
	"cmp"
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

// AnyHost is an entry that allows every host. It cannot be a name constraint, so Check refuses it.
const AnyHost = "*"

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
		if !slices.ContainsFunc(h, func(entry string) bool { return entry == AnyHost || allows(entry, host) }) {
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

// noDomain is the only permitted domain of a CA that may certify only IP addresses. RFC 2606 reserves it.
const noDomain = "invalid"

// constrain replaces the name constraints of c on hosts by h. X.509 constraints always permit a domain together with
// the names below it, so "*." makes no difference.
func (h Hosts) constrain(c *x509.Certificate) {
	c.PermittedDNSDomains = nil
	c.PermittedIPRanges = nil
	c.ExcludedIPRanges = nil

	for _, entry := range h {
		domain := strings.ToLower(strings.TrimPrefix(entry, "*."))
		if n := network(entry); n != nil {
			c.PermittedIPRanges = append(c.PermittedIPRanges, n)
		} else if !slices.Contains(c.PermittedDNSDomains, domain) {
			c.PermittedDNSDomains = append(c.PermittedDNSDomains, domain)
		}
	}

	// A kind of name without any constraint would be unlimited. So if h lists only one kind, forbid the other.
	if len(h) > 0 && c.PermittedIPRanges == nil {
		c.ExcludedIPRanges = []*net.IPNet{network("0.0.0.0/0"), network("::/0")}
	}
	if len(h) > 0 && c.PermittedDNSDomains == nil {
		c.PermittedDNSDomains = []string{noDomain}
	}
}

// permittedBy returns the hosts that the name constraints of a CA permit, or nil if they permit any.
func permittedBy(c *x509.Certificate) (hosts Hosts) {
	for _, domain := range c.PermittedDNSDomains {
		if domain != noDomain || len(c.PermittedDNSDomains) > 1 || len(c.PermittedIPRanges) == 0 {
			hosts = append(hosts, domain, "*."+domain)
		}
	}

	for _, n := range c.PermittedIPRanges {
		if ones, bits := n.Mask.Size(); ones == bits {
			hosts = append(hosts, n.IP.String())
		} else {
			hosts = append(hosts, n.String())
		}
	}
	return hosts
}

// excluded returns the entries that the name constraints of a CA do not permit completely.
func excluded(c *x509.Certificate, entries Hosts) Hosts {
	permitted := permittedBy(c)
	if permitted == nil {
		return nil
	}

	return slices.DeleteFunc(slices.Clone(entries), func(entry string) bool {
		return slices.ContainsFunc(permitted, func(outer string) bool { return contains(outer, entry) })
	})
}

// contains reports whether the entry outer allows every host that the entry inner allows.
func contains(outer, inner string) bool {
	wide, narrow := network(outer), network(inner)
	if wide == nil || narrow == nil {
		return allows(outer, inner)
	}
	return wide.Contains(narrow.IP) && bytes.Compare(wide.Mask, narrow.Mask) <= 0
}

// String lists the entries, or says that there is no limit.
func (h Hosts) String() string { return cmp.Or(strings.Join(h, " "), "any host") }

// Hosts returns the hosts that the issuing CA may certify, or nil if it may certify any.
func (a *Authority) Hosts() Hosts { return permittedBy(a.issuing) }

// CheckHosts returns an error if the CA's name constraints exclude one of the DNS names and IP addresses.
func (a *Authority) CheckHosts(hosts []string) error {
	refused := excluded(a.issuing, hosts)
	if len(refused) == 0 {
		return nil
	}
	return fmt.Errorf("the name constraints of the CA do not permit %s, only %s; add it with 'waxwing pki add-host', "+
		"which needs the root's key", refused[0], a.Hosts())
}

// checkRootsPermit returns an error if a root excludes one of the hosts. Only roots of release 0.1.0 limit hosts.
func checkRootsPermit(hosts Hosts, roots ...*x509.Certificate) error {
	for _, root := range roots {
		refused := excluded(root, hosts)
		if len(refused) > 0 || len(hosts) == 0 && permittedBy(root) != nil {
			return fmt.Errorf("the root %q itself permits only %s, not %s; a new root has no such limit: follow "+
				"docs/runbooks/change-root.md to its end, then try again", root.Subject.CommonName, permittedBy(root), refused)
		}
	}
	return nil
}
