package identity

import "time"

// expirySteps are the times before a certificate's end at which a node warns, the shortest first.
var expirySteps = []time.Duration{24 * time.Hour, 7 * 24 * time.Hour, 30 * 24 * time.Hour}

// expiryWarningDivisor limits warnings to the last third of a certificate's lifetime. Otherwise a short-lived
// certificate would cause a warning as soon as it is issued.
const expiryWarningDivisor = 3

// expiryStep returns the step that a certificate has reached, or 0.
func expiryStep(notBefore, notAfter, now time.Time) time.Duration {
	left := notAfter.Sub(now)
	if left > notAfter.Sub(notBefore)/expiryWarningDivisor {
		return 0
	}
	for _, step := range expirySteps {
		if left <= step {
			return step
		}
	}
	return 0
}

// warnExpiry logs once for each step that the node's certificate reaches.
func (s *Source) warnExpiry(now time.Time) {
	leaf, file := s.current.Load().files.firstToExpire(&s.options)
	step := expiryStep(leaf.NotAfter.Add(-Lifetime(leaf)), leaf.NotAfter, now)

	s.mu.Lock()
	nothingNew := step == 0 || step == s.warned
	s.warned = step
	s.mu.Unlock()

	if !nothingNew {
		s.options.Logger.Warn("the node's certificate ends soon: renew it", "file", file, "ends",
			leaf.NotAfter.UTC().Format(time.RFC3339), "left", leaf.NotAfter.Sub(now).Round(time.Minute).String())
	}
}
