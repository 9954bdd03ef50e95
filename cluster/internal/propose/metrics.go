package propose

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// Metrics are the counters of forwarding.
type Metrics struct {
	sent, unknown, rejected, received prometheus.Counter
	refused                           *prometheus.CounterVec
}

// NewMetrics makes the counters and registers them, unless r is nil.
func NewMetrics(r prometheus.Registerer) *Metrics {
	auto := promauto.With(r)
	m := &Metrics{
		sent: auto.NewCounter(prometheus.CounterOpts{Name: "waxwing_forward_sent_total",
			Help: "Writes that this node forwarded to the leader."}),
		unknown: auto.NewCounter(prometheus.CounterOpts{Name: "waxwing_forward_unknown_total",
			Help: "Forwarded writes whose outcome is unknown because the link ended."}),
		rejected: auto.NewCounter(prometheus.CounterOpts{Name: "waxwing_forward_rejected_total",
			Help: "Writes not forwarded because no leader was found in time or the node was stopping."}),
		received: auto.NewCounter(prometheus.CounterOpts{Name: "waxwing_forward_received_total",
			Help: "Writes that other nodes forwarded to this node."}),
		refused: auto.NewCounterVec(prometheus.CounterOpts{Name: "waxwing_forward_refused_total",
			Help: "Forwarded writes that this node rejected before proposing them."}, []string{"reason"}),
	}

	m.refused.WithLabelValues(codeOf(nil).String())
	for _, c := range forwardCodes {
		m.refused.WithLabelValues(c.code.String())
	}
	return m
}
