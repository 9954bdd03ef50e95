package identity

import "time"

// Metrics gets the events of a Source. Package tlsmetrics implements it with Prometheus, which clients must not link.
type Metrics interface {
	Refused(Port, Reason)
	Reloaded(error)

	// Expires gets the expiry and the Lifetime of the node's certificate, and the NextUpdate time of each revocation list
	// that has one.
	Expires(certificate time.Time, lifetime time.Duration, lists []time.Time)
}

type noMetrics struct{}

func (noMetrics) Refused(Port, Reason)                          {}
func (noMetrics) Reloaded(error)                                {}
func (noMetrics) Expires(time.Time, time.Duration, []time.Time) {}

func (m *material) nextUpdates() (times []time.Time) {
	for _, l := range m.lists {
		if !l.NextUpdate.IsZero() && !l.isRetired(m.lists, time.Now()) {
			times = append(times, l.NextUpdate)
		}
	}
	return times
}
