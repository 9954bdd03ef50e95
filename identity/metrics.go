package identity

import (
	"math"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// metrics are a Source's counters.
type metrics struct {
	refusals *prometheus.CounterVec
	reloads  *prometheus.CounterVec
	notAfter prometheus.Gauge
	listsEnd prometheus.Gauge
}

// newMetrics registers the counters; oldLists counts revocation lists past their next update.
func newMetrics(r prometheus.Registerer, oldLists func() float64) metrics {
	auto := promauto.With(r)
	auto.NewGaugeFunc(prometheus.GaugeOpts{Name: "waxwing_tls_expired_crls",
		Help: "Revocation lists in use that are past their next update."}, oldLists)
	return metrics{
		refusals: auto.NewCounterVec(prometheus.CounterOpts{Name: "waxwing_tls_refused_total",
			Help: "Handshakes and certificates refused, by listener and reason."}, []string{"listener", "reason"}),
		reloads: auto.NewCounterVec(prometheus.CounterOpts{Name: "waxwing_tls_reloads_total",
			Help: "Reloads of certificate files, by result."}, []string{"result"}),
		notAfter: auto.NewGauge(prometheus.GaugeOpts{Name: "waxwing_tls_certificate_expiry_seconds",
			Help: "When the node's certificate ends, as unix time."}),
		listsEnd: auto.NewGauge(prometheus.GaugeOpts{Name: "waxwing_tls_crl_expiry_seconds",
			Help: "The earliest next update of the revocation lists in use, as Unix time; +Inf if there is none."}),
	}
}

func (m *metrics) refused(port Port, why Reason) {
	m.refusals.WithLabelValues(port.String(), string(why)).Inc()
}

func (m *metrics) reloaded(err error) {
	result := "ok"
	if err != nil {
		result = "failed"
	}
	m.reloads.WithLabelValues(result).Inc()
}

// expires notes when the certificate and the first revocation list expire.
func (m *metrics) expires(files *material) {
	m.notAfter.Set(float64(files.cert.Leaf.NotAfter.Unix()))
	first := math.Inf(1)
	for _, l := range files.lists {
		if !l.NextUpdate.IsZero() {
			first = min(first, float64(l.NextUpdate.Unix()))
		}
	}
	m.listsEnd.Set(first)
}
