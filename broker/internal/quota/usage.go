package quota

import (
	"sync"

	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Usage collects what identities with a quota publish on this node, until the other nodes are told. Many goroutines may
// use it.
type Usage struct {
	Added chan struct{} // signals that there is something to drain

	mu    sync.Mutex
	bytes map[string]int64 // Guarded by mu. By identity.
}

// NewUsage makes an empty Usage.
func NewUsage() *Usage { return &Usage{Added: make(chan struct{}, 1), bytes: map[string]int64{}} }

// Add notes bytes of an identity.
func (u *Usage) Add(identity string, bytes int64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.bytes[identity] += bytes
	tick.Wake(u.Added)
}

// Drain returns what was added since the last call.
func (u *Usage) Drain() (list []protocol.Usage) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for identity, bytes := range u.bytes {
		list = append(list, protocol.Usage{Identity: identity, Bytes: bytes})
	}
	clear(u.bytes)
	return list
}
