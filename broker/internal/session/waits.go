package session

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// waitMetrics count the waits for one kind of budget, for all identities together. A nil *waitMetrics counts nothing.
type waitMetrics struct {
	total   prometheus.Counter
	waiters prometheus.Gauge
}

// budgetWaits has the metrics of each kind of budget. A share is one connection's part of a budget.
type budgetWaits struct {
	unsent, unsentShare, receiving, receivingShare, publishes, publishesShare, decoded, commands, turns *waitMetrics
}

func newBudgetWaits(r prometheus.Registerer) budgetWaits {
	return budgetWaits{
		unsent: newWaitMetrics(r, "unsent"), unsentShare: newWaitMetrics(r, "unsent_share"),
		receiving: newWaitMetrics(r, "receiving"), receivingShare: newWaitMetrics(r, "receiving_share"),
		publishes: newWaitMetrics(r, "publishes"), publishesShare: newWaitMetrics(r, "publishes_share"),
		decoded: newWaitMetrics(r, "decoded"), commands: newWaitMetrics(r, "commands"), turns: newWaitMetrics(r, "turns"),
	}
}

func newWaitMetrics(r prometheus.Registerer, budget string) *waitMetrics {
	auto := promauto.With(r)
	return &waitMetrics{
		total: auto.NewCounter(prometheus.CounterOpts{Name: "waxwing_budget_waits_total",
			Help:        "Times that a request or delivery waited for a budget.",
			ConstLabels: prometheus.Labels{"budget": budget}}),
		waiters: auto.NewGauge(prometheus.GaugeOpts{Name: "waxwing_budget_waiters",
			Help:        "Requests and consumers currently waiting for a budget.",
			ConstLabels: prometheus.Labels{"budget": budget}}),
	}
}

// Begin counts a wait. End must follow.
func (m *waitMetrics) Begin() {
	if m != nil {
		m.total.Inc()
		m.waiters.Inc()
	}
}

// End ends a wait.
func (m *waitMetrics) End() {
	if m != nil {
		m.waiters.Dec()
	}
}
