package node

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"golang.org/x/time/rate"

	"github.com/waxwing-mq/waxwing/internal/guard"
)

// panicLogInterval keeps a client that repeats its request from filling the log with stacks.
const panicLogInterval = 10 * time.Second

// observePanics counts and logs the panics of decoders until stop is called.
func (n *Node) observePanics() (stop func()) {
	panics := promauto.With(n.registry).NewCounterVec(prometheus.CounterOpts{
		Name: "waxwing_decoder_panics_total",
		Help: "Panics recovered while parsing a request or record. Each is a bug, and the log has its stack.",
	}, []string{"decoder"})

	logLimits := map[guard.Decoder]*rate.Limiter{}
	for _, decoder := range guard.Decoders() {
		panics.WithLabelValues(string(decoder))
		logLimits[decoder] = rate.NewLimiter(rate.Every(panicLogInterval), 3)
	}

	return guard.Observe(func(p *guard.PanicError) {
		panics.WithLabelValues(string(p.Decoder)).Inc()
		if logLimits[p.Decoder].Allow() {
			n.log.Error("a decoder has panicked; report this as SECURITY.md describes",
				"decoder", p.Decoder, "error", p.Value, "stack", p.Stack)
		}
	})
}
