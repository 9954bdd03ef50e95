package web

import (
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
)

// A connection has no session if the node is starting, if the certificate is a node's, or if the broker refused the
// session. It is closed after its first answer: health, metrics, or the reason for the refusal.
const (
	sessionlessMax     = 32 // of one identity
	sessionlessTimeout = 30 * time.Second
)

// sessionlessConns counts the connections without a session.
type sessionlessConns struct {
	mu     sync.Mutex
	counts map[identity.Principal]int // Guarded by mu.
}

// add counts a connection, unless the limit is reached.
func (s *sessionlessConns) add(p identity.Principal) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.counts[p] >= sessionlessMax {
		return false
	}
	s.counts[p]++
	return true
}

func (s *sessionlessConns) remove(p identity.Principal) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.counts[p]--; s.counts[p] == 0 {
		delete(s.counts, p)
	}
}
