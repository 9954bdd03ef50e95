package node

import (
	"net"
	"os"
	"slices"
	"strings"
)

// defaultAddress returns the address to advertise to clients if Options.AdvertiseClient is not set. Clients check the
// host against the node's certificate, so it prefers a host that the certificate names.
func (n *Node) defaultAddress() string {
	bound := n.listeners.client.Addr().String()
	host, port, err := net.SplitHostPort(bound)
	if err != nil { // The in-memory network of tests has no ports.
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

// ownHosts returns the hosts under which a node that listens on all addresses may be reached, the likeliest first: its
// host in cluster.join, then the names in its certificate, and last the name of the machine.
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
		case label == n.options.ID || label == machine: // Other names may be shared by all nodes.
			own = append(own, host)
		case !strings.Contains(host, "*") && !strings.HasPrefix(host, "cn:"):
			others = append(others, host)
		}
	}

	return slices.Concat(joined, own, others, loopback, []string{machine})
}
