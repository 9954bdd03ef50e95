package tlsmetrics

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/waxwing-mq/waxwing/identity"
)

type metrics struct {
	refusals *prometheus.CounterVec
	reloads  *prometheus.CounterVec
	notAfter prometheus.Gauge
	lifetime prometheus.Gauge
	listsEnd prometheus.Gauge
	lists    atomic.Pointer[[]time.Time] // the NextUpdate time of each revocation list
}

// New registers the metrics of one source.
func New(r prometheus.Registerer) identity.Metrics {
	auto := promauto.With(r)
	m := &metrics{
		refusals: auto.NewCounterVec(prometheus.CounterOpts{Name: "waxwing_tls_refused_total",
			Help: "Refused handshakes and certificates, with reasons such as untrusted, expired or " +
				"revoked."}, []string{"listener", "reason"}),
		reloads: auto.NewCounterVec(prometheus.CounterOpts{Name: "waxwing_tls_reloads_total",
			Help: "Certificate file reloads: ok or failed. After a failure, the previous content stays in " +
				"use."}, []string{"result"}),
		notAfter: auto.NewGauge(prometheus.GaugeOpts{Name: "waxwing_tls_certificate_expiry_seconds",
			Help: "Unix time at which the node's certificate expires."}),
		lifetime: auto.NewGauge(prometheus.GaugeOpts{Name: "waxwing_tls_certificate_lifetime_seconds",
			Help: "Total validity period of the node's certificate."}),
		listsEnd: auto.NewGauge(prometheus.GaugeOpts{Name: "waxwing_tls_crl_expiry_seconds",
			Help: "Unix time of the earliest next update among the CRLs in use, or +Inf without a CRL."}),
	}

	// Create every series at 0, so that Prometheus sees its first event as an increase.
	m.reloads.WithLabelValues("ok")
	m.reloads.WithLabelValues("failed")
	for port := range identity.KafkaPort + 1 {
		for _, reason := range identity.Reasons() {
			m.refusals.WithLabelValues(port.String(), string(reason))
		}
	}

	// A list expires without any event, so this gauge is computed at each scrape.
	m.lists.Store(new([]time.Time))
	auto.NewGaugeFunc(prometheus.GaugeOpts{Name: "waxwing_tls_expired_crls",
		Help: "CRLs in use that are past their next update."}, m.expiredLists)
	return m
}

func (m *metrics) Refused(port identity.Port, why identity.Reason) {
	m.refusals.WithLabelValues(port.String(), string(why)).Inc()
}

func (m *metrics) Reloaded(err error) {
	result := "ok"
	if err != nil {
		result = "failed"
	}
	m.reloads.WithLabelValues(result).Inc()
}

func (m *metrics) Expires(certificate time.Time, lifetime time.Duration, lists []time.Time) {
	m.notAfter.Set(float64(certificate.Unix()))
	m.lifetime.Set(lifetime.Seconds())
	first := math.Inf(1)
	for _, next := range lists {
		first = min(first, float64(next.Unix()))
	}
	m.listsEnd.Set(first)
	m.lists.Store(&lists)
}

func (m *metrics) expiredLists() (n float64) {
	for _, next := range *m.lists.Load() {
		if time.Now().After(next) {
			n++
		}
	}
	return n
}
