package session

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/accept"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Metrics are the counters of a node's callers. Identities and topics are never labels, because clients control how
// many there are. groupMetrics labels a limited number of groups.
type Metrics struct {
	Connections    prometheus.Gauge
	Subscriptions  prometheus.Gauge
	Handshakes     *prometheus.CounterVec
	Refusals       *prometheus.CounterVec
	Requests       *prometheus.CounterVec
	Errors         *prometheus.CounterVec
	Limits         *prometheus.CounterVec
	Published      prometheus.Counter
	PublishedBytes prometheus.Counter
	Delivered      prometheus.Counter
	DeliveredBytes prometheus.Counter
	Denied         *prometheus.CounterVec
	Scheduled      *prometheus.CounterVec
	Transactions   *prometheus.CounterVec
	ForgottenIDs   prometheus.Counter
	SnapshotBytes  prometheus.Counter
	Responders     prometheus.Gauge
	Calls          *prometheus.CounterVec
	CallSeconds    prometheus.Histogram
}

// NewMetrics makes the metrics of a node and registers them. r may be nil. Delivered and DeliveredBytes count what is
// sent to subscriptions, group members, take requests and Kafka fetches alike.
func NewMetrics(r prometheus.Registerer, n *Node) *Metrics {
	auto := promauto.With(r)
	counter := func(name, help string) prometheus.Counter {
		return auto.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	vector := func(name, help, label string) *prometheus.CounterVec {
		return auto.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, []string{label})
	}

	m := &Metrics{
		Connections: auto.NewGauge(prometheus.GaugeOpts{Name: "waxwing_connections",
			Help: "Open client connections of all protocols."}),
		Subscriptions: auto.NewGauge(prometheus.GaugeOpts{Name: "waxwing_subscriptions",
			Help: "Open subscriptions."}),
		Handshakes: vector("waxwing_handshakes_total",
			"Completed TLS handshakes on the client and Kafka ports: full or resumed.", "kind"),
		Refusals: vector("waxwing_refused_total", "Client connections refused before their first request.", "reason"),
		Requests: vector("waxwing_requests_total",
			"Requests by frame kind. A Kafka request counts under KAFKA_ plus its name, and as the native requests that it "+
				"becomes.", "kind"),
		Errors: vector("waxwing_errors_total", "Failed requests by error code.", "code"),
		Limits: vector("waxwing_limit_reached_total", "Requests and connections rejected by a limit.",
			"limit"),
		Published: counter("waxwing_published_records_total", "Records acknowledged to publishers."),
		PublishedBytes: counter("waxwing_published_bytes_total",
			"Bytes acknowledged to publishers, after compression."),
		Delivered: counter("waxwing_delivered_records_total",
			"Records sent to subscribers, group members, take requests and Kafka fetches."),
		DeliveredBytes: counter("waxwing_delivered_bytes_total",
			"Bytes sent to subscribers, group members, take requests and Kafka fetches."),
		Denied: vector("waxwing_denied_total", "Requests denied by the policy.", "verb"),
		Scheduled: vector("waxwing_scheduled_total",
			"On the leader, scheduled records that became due: delivered, or held and retried every 10 minutes because the "+
				"publisher lost access or the record is unreadable.", "outcome"),
		Transactions: vector("waxwing_transactions_total",
			"Transactions that this node ended: committed or aborted by the producer, fenced by a newer producer, or aborted "+
				"by the broker (timeout, revoked, denied, admin).", "outcome"),
		ForgottenIDs: counter("waxwing_transactional_ids_forgotten_total",
			"Idle transactional IDs that this node evicted as leader to make room for new ones."),
		SnapshotBytes: counter("waxwing_snapshot_bytes_total", "Bytes of snapshots sent."),
		Responders: auto.NewGauge(prometheus.GaugeOpts{Name: "waxwing_responders",
			Help: "Request/reply responders connected to this node."}),
		Calls: vector("waxwing_calls_total",
			"Requests from this node's clients to responders: answered, failed, or an error code.", "result"),
		CallSeconds: auto.NewHistogram(prometheus.HistogramOpts{Name: "waxwing_call_seconds",
			Help:    "Time from a request to its responder's reply or its timeout.",
			Buckets: prometheus.ExponentialBuckets(0.0001, 4, 12)}),
	}

	// Metrics of the replicated state have a registry of their own, so that whileServing can leave them all out.
	stateRegistry := prometheus.NewRegistry()
	stateMetrics := promauto.With(stateRegistry)
	stateMetrics.NewGaugeFunc(prometheus.GaugeOpts{Name: "waxwing_scheduled_records",
		Help: "Scheduled records waiting in the cluster."},
		func() float64 { return float64(n.Replica.View().ScheduleCount()) })
	stateMetrics.NewGaugeFunc(prometheus.GaugeOpts{Name: "waxwing_transactions_open",
		Help: "Open Kafka transactions in the cluster."},
		func() float64 { _, open, _ := n.Replica.View().TransactionCounts(); return float64(open) })
	stateMetrics.NewGaugeFunc(prometheus.GaugeOpts{Name: "waxwing_transactions_aborted_ranges",
		Help: "Aborted transactions whose records are not yet deleted, counted per partition. They count toward the " +
			"transaction_bytes limit."},
		func() float64 { _, _, aborted := n.Replica.View().TransactionCounts(); return float64(aborted) })
	stateMetrics.NewGaugeFunc(prometheus.GaugeOpts{Name: "waxwing_transaction_oldest_seconds",
		Help: "Age of the oldest open transaction."}, n.oldestTransaction)

	auto.NewGaugeFunc(prometheus.GaugeOpts{Name: "waxwing_snapshots",
		Help: "Open snapshots. The node cannot free the disk space of their records."},
		func() float64 { return float64(len(n.Snapshots)) })

	m.startAtZero()
	if r != nil {
		stateRegistry.MustRegister(n.Groups.Collector(), usesCollector{n}, fullQueueCollector{n})
		r.MustRegister(expiryCollector{n}, whileServing{stateRegistry, n})
	}
	return m
}

// whileServing leaves out the metrics of the replicated state while this node's copy may be outdated.
type whileServing struct {
	prometheus.Collector
	node *Node
}

// Collect implements prometheus.Collector.
func (w whileServing) Collect(ch chan<- prometheus.Metric) {
	if w.node.Authority.Valid() {
		w.Collector.Collect(ch)
	}
}

// countedLimits are the labels of Metrics.Limits. A test compares them with docs/internals/limits.md.
var countedLimits = []string{
	"record_bytes", "batch_bytes", "batch_records", "frame_bytes",
	"connections", "connections_per_identity", "connects_per_second", "failures_per_second", "write_timeout",
	"in_flight_bytes", "requests", "requests_per_identity", "subscriptions", "partitions_per_subscription",
	"partitions_per_identity", "leases_per_identity", "topics", "partitions", "groups", "group_bytes",
	"group_partitions", "kafka_members", "parked_records", "idempotency_keys", "scheduled", "scheduled_bytes",
	"kafka_producers", "kafka_assignments", "queued_records", "given_back_records",
	"tokens", "certificates", "renewals", "revocations", "snapshots", "publish_quota", "read_quota", "storage_quota",
	"transactions", "transaction_bytes", "compaction_backlog", "tier_backlog", "group_memory", "changes_per_day",
	"imports", limitQueueFull,
}

// startAtZero creates every series with the value 0. Prometheus would not see the first increase of a series that
// appears only with that increase.
func (m *Metrics) startAtZero() {
	start := func(v *prometheus.CounterVec, labels ...string) {
		for _, label := range labels {
			v.WithLabelValues(label)
		}
	}

	start(m.Limits, countedLimits...)
	start(m.Handshakes, "full", "resumed")
	start(m.Scheduled, "delivered", "held")
	start(m.Transactions, "committed", "aborted", "fenced", "timeout", "revoked", "denied", "admin")
	start(m.Calls, "answered", "failed")
	start(m.Refusals, "limit_"+string(accept.ErrAtOnce), "limit_"+string(accept.ErrPerSecond))
	for _, reason := range identity.Reasons() {
		start(m.Refusals, string(reason))
	}

	for _, code := range protocol.Codes() {
		start(m.Errors, code.String())
		start(m.Refusals, code.String())
		start(m.Calls, code.String())
	}

	for _, verb := range policy.Verbs() {
		start(m.Denied, verb.String())
	}
}

// Refused counts a connection that was refused.
func (m *Metrics) Refused(reason string) { m.Refusals.WithLabelValues(reason).Inc() }

// Failed counts a request error.
func (m *Metrics) Failed(fail *apierror.Error) {
	m.Errors.WithLabelValues(fail.Code().String()).Inc()
	if fail.Limit() != "" {
		m.Limits.WithLabelValues(fail.Limit()).Inc()
	}
}

// oldestTransaction returns the age of the oldest open transaction in seconds, or 0.
func (n *Node) oldestTransaction() (seconds float64) {
	nowMs := n.Replica.LogTimeMs()
	for _, t := range n.Replica.View().OpenTransactions("") {
		seconds = max(seconds, float64(nowMs-t.ChangedMs)/1000)
	}
	return seconds
}
