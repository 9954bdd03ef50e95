package kafkagroup

import (
	"context"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

const (
	largeMemberBytes      = 32 << 10
	rewriteBytesPerSecond = 1 << 20

	// rewriteBurst is how far an identity may be ahead of that rate. It can write all its members four times at once.
	rewriteBurst = 4 * identityBytesMax / rewriteBytesPerSecond * time.Second

	// joinBurst is the same for joins and for small members, so that these go on when large members must wait.
	joinBurst = 2 * rewriteBurst
)

// rewrites paces the writes of each identity's members. The log takes only whole members, and only whole classic
// groups, so a request of a few bytes can cause a write of megabytes.
type rewrites struct{ pace }

// allows reports whether a member may be written now.
func (r *rewrites) allows(m *groupstate.KafkaMember) bool {
	if m.Bytes() < largeMemberBytes {
		return r.ahead(m.Principal) < joinBurst
	}
	return r.ahead(m.Principal) < rewriteBurst
}

// charge counts a write that an identity has caused.
func (r *rewrites) charge(principal string, bytes int) {
	r.add(principal, time.Duration(bytes)*time.Second/rewriteBytesPerSecond)
}

// AwaitJoin waits until an identity may join a group. It fails only if ctx ends.
func (c *Coordinator) AwaitJoin(ctx context.Context, principal string) error {
	for {
		wait := c.rewrites.ahead(principal) - joinBurst
		if wait <= 0 {
			return nil
		}
		if !tick.Pause(ctx, wait) {
			return ErrNotCoordinator
		}
	}
}
