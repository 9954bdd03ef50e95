package node

import (
	"context"
	"runtime"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// registerMetrics adds the metrics that belong to no single part of the node.
func (n *Node) registerMetrics(background context.Context) {
	auto := promauto.With(n.registry)
	if dropped := n.options.DroppedLogLines; dropped != nil {
		auto.NewCounterFunc(prometheus.CounterOpts{Name: "waxwing_log_dropped_lines_total",
			Help: "Log lines dropped because standard error was not being read."}, func() float64 { return float64(dropped()) })
	}

	auto.NewGauge(prometheus.GaugeOpts{Name: "waxwing_build_info",
		Help:        "Always 1. The labels give the Waxwing and Go versions.",
		ConstLabels: prometheus.Labels{"version": n.options.Version, "goversion": runtime.Version()}}).Set(1)
	auto.NewGaugeFunc(prometheus.GaugeOpts{Name: "waxwing_ready", Help: "1 while every /readyz check passes."},
		func() float64 {
			if n.readinessError() != nil {
				return 0
			}
			return 1
		})

	failing := func(name, help string, problem func() string) {
		auto.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 {
			if problem() == "" {
				return 0
			}
			return 1
		})
	}
	failing("waxwing_certificate_renewal_failing", "1 while nothing would renew the node's certificate.", n.renewalProblem)
	failing("waxwing_reload_failing", "1 if the last reload (SIGHUP) failed.", n.reloadErr.get)

	auto.NewGaugeFunc(prometheus.GaugeOpts{Name: "waxwing_tls_crl_problems",
		Help: "Problems that keep a CA's revocations from reaching the node. 'waxwing cluster status' lists them."},
		func() float64 { return float64(len(n.identity.ListProblems())) })
	auto.NewGaugeFunc(prometheus.GaugeOpts{Name: "waxwing_oidc_problems",
		Help: "OIDC issuers whose current keys the node cannot fetch. 'waxwing cluster status' lists them."},
		func() float64 { return float64(len(n.oidcProblems())) })
}
