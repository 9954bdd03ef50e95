package transport

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// Metrics are the counters of requests to other nodes. A single node has them, too; they stay 0.
type Metrics struct {
	roundTrip  prometheus.Histogram
	sentBytes  prometheus.Counter
	unanswered prometheus.Counter
}

// NewMetrics makes and registers the metrics.
func NewMetrics(r prometheus.Registerer) *Metrics {
	auto := promauto.With(r)
	return &Metrics{
		roundTrip: auto.NewHistogram(prometheus.HistogramOpts{Name: "waxwing_raft_peer_roundtrip_seconds",
			Help:    "Round-trip time of entries and heartbeats, including the peer's fsync.",
			Buckets: prometheus.ExponentialBuckets(100e-6, 2, 16)}), // 0.1 ms to 3.3 s
		sentBytes: auto.NewCounter(prometheus.CounterOpts{Name: "waxwing_raft_peer_sent_bytes_total",
			Help: "Bytes of entries that peers confirmed."}),
		unanswered: auto.NewCounter(prometheus.CounterOpts{Name: "waxwing_raft_peer_failures_total",
			Help: "Requests to peers that received no response."}),
	}
}
