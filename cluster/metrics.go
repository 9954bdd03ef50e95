package cluster

import (
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/waxwing-mq/waxwing/cluster/internal/transport"
)

// metrics are the replica's counters.
type metrics struct {
	fsync    prometheus.Histogram
	entries  prometheus.Counter
	bytes    prometheus.Counter
	commands prometheus.Counter
	commit   prometheus.Histogram
	queue    prometheus.Gauge
	stalls   prometheus.Counter
	installs prometheus.Counter
	hints    prometheus.Counter
	tickets  prometheus.Gauge

	conflicts prometheus.Counter
	divergent *prometheus.GaugeVec // absent until there was a comparison
	transport *transport.Metrics
}

func newMetrics(r prometheus.Registerer) *metrics {
	auto := promauto.With(r)
	buckets := prometheus.ExponentialBuckets(100e-6, 2, 16) // 0.1 ms to 3.3 s
	return &metrics{transport: transport.NewMetrics(r),
		fsync: auto.NewHistogram(prometheus.HistogramOpts{Name: "waxwing_raft_append_seconds",
			Help: "Time to append to the Raft log, including the fsync.", Buckets: buckets}),
		entries: auto.NewCounter(prometheus.CounterOpts{Name: "waxwing_raft_entries_total",
			Help: "Entries appended to the Raft log."}),
		bytes: auto.NewCounter(prometheus.CounterOpts{Name: "waxwing_raft_appended_bytes_total",
			Help: "Bytes appended to the Raft log."}),
		commands: auto.NewCounter(prometheus.CounterOpts{Name: "waxwing_raft_commands_total",
			Help: "Writes proposed to Raft. Many writes share one entry."}),
		commit: auto.NewHistogram(prometheus.HistogramOpts{Name: "waxwing_raft_commit_seconds",
			Help: "Time from proposing an entry to applying it.", Buckets: buckets}),
		queue: auto.NewGauge(prometheus.GaugeOpts{Name: "waxwing_raft_queue_bytes",
			Help: "Size of the writes waiting to be proposed."}),
		stalls: auto.NewCounter(prometheus.CounterOpts{Name: "waxwing_raft_stalls_total",
			Help: "Raft log writes that exceeded storage.stall_reject (5 s by default)."}),
		installs: auto.NewCounter(prometheus.CounterOpts{Name: "waxwing_raft_installs_total",
			Help: "Times that this node fell too far behind and installed the leader's segments."}),
		hints: auto.NewCounter(prometheus.CounterOpts{Name: "waxwing_raft_hints_total",
			Help: "Early elections that this node requested because the leader's links closed."}),
		tickets: auto.NewGauge(prometheus.GaugeOpts{Name: "waxwing_tls_ticket_keys",
			Help: "Cluster-wide TLS session ticket keys on this node. With 0, sessions resume only where they began."}),
		conflicts: auto.NewCounter(prometheus.CounterOpts{Name: "waxwing_cluster_history_conflicts_total",
			Help: "Comparisons in which this node and another had applied different entries."}),
		divergent: auto.NewGaugeVec(prometheus.GaugeOpts{Name: "waxwing_cluster_divergent_segments",
			Help: "Sealed segments that differed from another node's at the last comparison. Absent before the first."}, nil),
	}
}

func (m *metrics) appended(ls []*raft.Log, took time.Duration) {
	m.fsync.Observe(took.Seconds())
	m.entries.Add(float64(len(ls)))
	for _, l := range ls {
		m.bytes.Add(float64(len(l.Data)))
	}
}
