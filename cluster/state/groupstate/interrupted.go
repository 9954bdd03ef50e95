package groupstate

import (
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// interruption is the empty value for a record that a worker started, and whose delivery ended without using up an
// attempt. The mark keeps the record from expiring. A failure, a postponement or a replay needs none: each has its own.
type interruption struct{}

func (interruption) size() int            { return 8 }
func (interruption) Fields(*codec.Fields) {}

// noteInterruption marks the record of a release, unless no worker has started it.
func (m *Machine) noteInterruption(g *Group, part *topicstate.LivePartition, release *Settlement) {
	if !m.Has(feature.Interruptions) || release.Attempt == 0 {
		return
	}

	cur, known := m.peekCursor(g, part)
	if cur.Settled(release.Offset) || cur.Redelivered(release.Offset) {
		return
	}

	growth := groupGrowth{recordBytes: interruption{}.size(), finishes: true}
	if !known {
		growth.cursorBytes = positionBytes
	}

	// Refusing the release would not keep the record from expiring either, and would delay records without a TTL.
	if _, ok := m.reserveGroupBytes(g, growth); !ok {
		return
	}

	cur = m.editCursor(g, part)
	cur.interrupted = sparseWith(cur.interrupted, cur.edit, release.Offset, interruption{})
}

func (c *Cursor) isInterrupted(at topic.Offset) bool {
	_, ok := sparseGet(c.interrupted, at)
	return ok
}
