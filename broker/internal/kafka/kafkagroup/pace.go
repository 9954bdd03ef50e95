package kafkagroup

import (
	"maps"
	"sync"
	"time"
)

// pace tracks how far each identity is ahead of a rate. Its zero value is ready for use.
type pace struct {
	mu     sync.Mutex
	paidAt map[string]time.Time // Guarded by mu. When the rate will have covered an identity's work.
}

func (p *pace) ahead(principal string) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()

	return max(time.Until(p.paidAt[principal]), 0)
}

// add counts work that the rate covers in the time d.
func (p *pace) add(principal string, d time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.paidAt == nil {
		p.paidAt = map[string]time.Time{}
	}

	now := time.Now()
	maps.DeleteFunc(p.paidAt, func(_ string, at time.Time) bool { return at.Before(now) })

	ahead := max(p.paidAt[principal].Sub(now), 0)
	p.paidAt[principal] = now.Add(ahead + d)
}
