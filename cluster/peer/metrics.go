package peer

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/waxwing-mq/waxwing/protocol"
)

// metrics count the links to all nodes together. The metrics for each peer are in cluster/collector.go.
type metrics struct {
	links    prometheus.Gauge
	refusals *prometheus.CounterVec

	breaks, refusedMessages *prometheus.CounterVec
}

func newMetrics(r prometheus.Registerer) *metrics {
	auto := promauto.With(r)
	m := &metrics{
		links: auto.NewGauge(prometheus.GaugeOpts{Name: "waxwing_peer_links",
			Help: "Open links to other nodes, inbound and outbound."}),
		refusals: auto.NewCounterVec(prometheus.CounterOpts{Name: "waxwing_peer_refused_total",
			Help: "Links that this node refused."}, []string{"reason"}),
		breaks: auto.NewCounterVec(prometheus.CounterOpts{Name: "waxwing_peer_link_breaks_total",
			Help: "Links to other nodes that broke unexpectedly. 'waxwing cluster status' reports a link after 5 breaks in 5 " +
				"minutes."}, []string{"purpose"}),
		refusedMessages: auto.NewCounterVec(prometheus.CounterOpts{Name: "waxwing_peer_link_refused_messages_total",
			Help: "Messages between nodes that exceeded a limit. The log gives the reason."}, []string{"purpose"}),
	}

	// Create the series at zero, so that their first increase is visible.
	for _, purpose := range lastingPurposes {
		m.breaks.WithLabelValues(purpose.String())
		m.refusedMessages.WithLabelValues(purpose.String())
	}

	m.refusals.WithLabelValues("tls")
	for _, code := range protocol.Codes() {
		m.refusals.WithLabelValues(code.String())
	}
	return m
}

func (m *metrics) refused(reason string) { m.refusals.WithLabelValues(reason).Inc() }
