package node

import (
	"net"
	"os"
	"slices"
	"strings"
)

// defaultAddress returns where clients reach a node without Options.AdvertiseClient. They check the host against its
// certificate, so one that the certificate names comes first.
func (n *Node) defaultAddress() string {
	bound := n.listeners.client.Addr().String()
	host, port, err := net.SplitHostPort(bound)
	if err != nil { // a network in memory
		return bound
	}

	given, _, _ := net.SplitHostPort(n.options.Listen.Client)
	hosts := []string{host, given}
	if host == "" || net.ParseIP(host).IsUnspecified() {
		hosts = n.ownHosts()
	}

	i := slices.IndexFunc(hosts, func(h string) bool { return n.identity.CheckHost(h) == nil })
	return net.JoinHostPort(hosts[max(i, 0)], port)
}

// ownHosts returns the hosts of a node that listens on all addresses, the likeliest first.
func (n *Node) ownHosts() []string {
	var joined, own, others, loopback []string
	if n.options.Peers != nil {
		for _, member := range n.options.Peers.Join {
			if host, _, err := net.SplitHostPort(member.Address); err == nil && member.ID == n.options.ID {
				joined = append(joined, host)
			}
		}
	}

	machine, err := os.Hostname()
	if err != nil {
		machine = "localhost"
	}

	for _, host := range n.identity.HostNames() {
		switch label, _, _ := strings.Cut(host, "."); {
		case host == "localhost" || net.ParseIP(host).IsLoopback():
			loopback = append(loopback, host)
		case label == n.options.ID || label == machine: // other names may be those of all nodes
			own = append(own, host)
		case !strings.Contains(host, "*") && !strings.HasPrefix(host, "cn:"):
			others = append(others, host)
		}
	}

	return slices.Concat(joined, own, others, loopback, []string{machine})
}
