package web

import (
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
)

// A connection has no session if the node is starting, if the certificate is a node's, or if the broker refused the
// session. It is closed after its first answer: health, metrics, or the reason for the refusal.
const (
	sessionlessMax     = 32 // connections per identity
	sessionlessTimeout = 30 * time.Second
)

// identityCounts counts, for each identity, a resource that it uses without a session: connections or bytes.
type identityCounts struct {
	mu     sync.Mutex
	counts map[identity.Principal]int // Guarded by mu.
}

// add adds n to the count of an identity, or returns false if the count has already reached the limit.
func (c *identityCounts) add(p identity.Principal, n, limit int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.counts[p] >= limit {
		return false
	}
	c.counts[p] += n
	return true
}

func (c *identityCounts) remove(p identity.Principal, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.counts[p] -= n
	if c.counts[p] == 0 {
		delete(c.counts, p)
	}
}
