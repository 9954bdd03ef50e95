package kafkagroup

import (
	"maps"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/internal/state"
)

const (
	largeMemberBytes      = 32 << 10 // Smaller members are written without a limit.
	rewriteBytesPerSecond = 1 << 20

	// rewriteBurst is how far an identity may be ahead of that rate. It can write all its members four times at once.
	rewriteBurst = 4 * identityBytesMax / rewriteBytesPerSecond * time.Second
)

// rewrites paces the writes of each identity's large members. The log takes only whole members, so a heartbeat of a few
// bytes can cause a write of megabytes.
type rewrites struct {
	mu     sync.Mutex
	paidAt map[string]time.Time // Guarded by mu. When the rate will have covered an identity's writes.
}

// allows reports whether a member may be written now.
func (r *rewrites) allows(m *state.KafkaMember) bool {
	r.mu.Lock()
	ahead := time.Until(r.paidAt[m.Principal])
	r.mu.Unlock()

	return ahead < rewriteBurst || m.Bytes() < largeMemberBytes
}

// charge counts a write of a member.
func (r *rewrites) charge(m *state.KafkaMember) {
	bytes := m.Bytes()
	if bytes < largeMemberBytes {
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	now := time.Now()
	maps.DeleteFunc(r.paidAt, func(_ string, at time.Time) bool { return at.Before(now) })

	ahead := max(r.paidAt[m.Principal].Sub(now), 0)
	r.paidAt[m.Principal] = now.Add(ahead + time.Duration(bytes)*time.Second/rewriteBytesPerSecond)
}
