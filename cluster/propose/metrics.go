package propose

import "github.com/prometheus/client_golang/prometheus"

// Metrics are the counters of forwarding.
type Metrics struct {
	sent, unknown, rejected, received prometheus.Counter
	refused                           *prometheus.CounterVec
}

// NewMetrics makes the counters and registers them, unless r is nil.
func NewMetrics(r prometheus.Registerer) *Metrics {
	m := &Metrics{
		sent: prometheus.NewCounter(prometheus.CounterOpts{Name: "waxwing_forward_sent_total",
			Help: "Commands that this node sent to the leader."}),
		unknown: prometheus.NewCounter(prometheus.CounterOpts{Name: "waxwing_forward_unknown_total",
			Help: "Commands that were sent to the leader and not answered when the link ended."}),
		rejected: prometheus.NewCounter(prometheus.CounterOpts{Name: "waxwing_forward_rejected_total",
			Help: "Commands that were never sent: no leader in time, or the node stops."}),
		received: prometheus.NewCounter(prometheus.CounterOpts{Name: "waxwing_forward_received_total",
			Help: "Commands that other nodes forwarded to this one."}),
		refused: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "waxwing_forward_refused_total",
			Help: "Forwarded commands that were refused before they were proposed, by reason."}, []string{"reason"}),
	}
	if r != nil {
		r.MustRegister(m.sent, m.unknown, m.rejected, m.received, m.refused)
	}
	return m
}
