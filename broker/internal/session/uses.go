package session

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
)

// Uses returns the current use of each limit of the cluster, and of this node's limit on connections.
func (n *Node) Uses() []apply.Use {
	l := &n.Limits
	connections := apply.Use{Limit: "connections", Max: l.Connections, MaxEach: min(l.ConnectionsPerIdentity,
		l.Connections)}

	n.Accounts.mu.Lock()
	for _, a := range n.Accounts.byPrincipal {
		connections.All += a.conns
		connections.Most = max(connections.Most, a.conns)
	}
	n.Accounts.mu.Unlock()

	return append(n.Replica.Uses(l.Topics, l.Partitions), connections)
}

// usesCollector exports Node.Uses.
type usesCollector struct{ node *Node }

var usedDesc = prometheus.NewDesc("waxwing_limit_used_ratio",
	"Usage of a cluster limit, either by all identities or by the identity closest to its own "+
		"limit.", []string{"limit"}, nil)

// Describe implements prometheus.Collector.
func (usesCollector) Describe(ch chan<- *prometheus.Desc) { ch <- usedDesc }

// Collect implements prometheus.Collector.
func (c usesCollector) Collect(ch chan<- prometheus.Metric) {
	for _, u := range c.node.Uses() {
		ch <- prometheus.MustNewConstMetric(usedDesc, prometheus.GaugeValue, u.Ratio(), u.Limit)
	}
}
