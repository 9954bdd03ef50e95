package kafkagroup

import (
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
)

const (
	largeMemberBytes      = 32 << 10 // Smaller members are written without a limit.
	rewriteBytesPerSecond = 1 << 20

	// rewriteBurst is how far an identity may be ahead of that rate. It can write all its members four times at once.
	rewriteBurst = 4 * identityBytesMax / rewriteBytesPerSecond * time.Second
)

// rewrites paces the writes of each identity's large members. The log takes only whole members, so a heartbeat of a few
// bytes can cause a write of megabytes.
type rewrites struct{ pace }

// allows reports whether a member may be written now.
func (r *rewrites) allows(m *state.KafkaMember) bool {
	return r.ahead(m.Principal) < rewriteBurst || m.Bytes() < largeMemberBytes
}

// charge counts a write of a member.
func (r *rewrites) charge(m *state.KafkaMember) {
	if bytes := m.Bytes(); bytes >= largeMemberBytes {
		r.add(m.Principal, time.Duration(bytes)*time.Second/rewriteBytesPerSecond)
	}
}
