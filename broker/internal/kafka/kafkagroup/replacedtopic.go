package kafkagroup

import (
	"context"
	"iter"
	"log/slog"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// earlyTopicsMax limits heldTopics.early. A further topic counts as replaced when it appears, which costs a rebalance.
const earlyTopicsMax = 4

// heldTopics are the topics in which a classic member may have positions. Its assignment has only their names, so the
// time of creation tells a topic from its successor. A restored topic keeps that time, and its offsets.
type heldTopics struct {
	assignment []byte       // the last one that was stored for the member
	newestMs   int64        // None of the topics was created after this log time.
	early      []topic.Name // These were assigned before they existed. A new leader does not know them.
}

func (h heldTopics) names() iter.Seq[topic.Name] {
	return (&groupstate.KafkaMember{Assignment: h.assignment}).Topics(groupstate.ConsumerProtocol)
}

// after returns the topics that the member holds with its next assignment. h was last checked at the log time
// checkedMs, so a topic that is newer counts as replaced.
func (h heldTopics) after(assignment []byte, view *state.View, checkedMs int64) heldTopics {
	next := heldTopics{assignment: assignment, newestMs: h.newestMs}
	for name := range next.names() {
		if t, exists := view.Topic(name); exists {
			next.newestMs = max(next.newestMs, min(t.CreatedMs, checkedMs))
		} else if len(next.early) < earlyTopicsMax {
			next.early = append(next.early, name)
		}
	}

	// A group leader with old metadata assigns a removed topic again, and the member then keeps its position.
	for name := range h.names() {
		if !slices.Contains(h.early, name) {
			next.early = slices.DeleteFunc(next.early, func(missing topic.Name) bool { return missing == name })
		}
	}

	return next
}

// removeHoldersOfReplacedTopics removes the classic members that hold a topic whose name belongs to a new one now. They
// would commit their old positions by name, and the group would skip that many new records. A rebalance is not enough:
// clients commit before it, and drop their positions only when they are no longer members.
func (g *group) removeHoldersOfReplacedTopics(ctx context.Context) {
	view := g.coordinator.replica.View()
	if g.consumers != nil || g.protocolType != groupstate.ConsumerProtocol || view.Generation() == g.heldVersion {
		return
	}

	concerned := !g.allHeldSeen || anyTopicChanged(view, g.heldVersion, func(name topic.Name) bool {
		_, held := g.createdMs[name]
		return held
	})
	g.heldVersion = view.Generation()
	g.checkedMs = view.TimeMs()
	if !concerned {
		return
	}

	removed := g.remove(ErrUnknownMember, func(m *member) bool {
		for name := range m.held.names() {
			t, exists := view.Topic(name)
			newer := exists && t.CreatedMs > m.held.newestMs && !slices.Contains(m.held.early, name)

			// A restore can also put an older topic in the place of the one that the member has read. A leader that has
			// not seen the member's topic must assume that.
			seenMs, seen := g.createdMs[name]
			imp := view.Import(name)
			restoredUnseen := exists && !seen && imp != nil && imp.ProgressMs >= m.held.newestMs
			replaced := newer || restoredUnseen || exists && seen && t.CreatedMs != seenMs

			// Without the check of the right, a member could watch for forbidden topics.
			if replaced && g.coordinator.mayRead(m.Principal)(name) {
				g.log(slog.LevelInfo, "a member of a Kafka group must join again, because its topic was replaced",
					m.Principal, "member", m.ID, "topic", name)
				return true
			}
		}
		return false
	})
	g.noteHeldTopics(view)

	if removed {
		g.rebalance("a topic was replaced")
		g.advance(ctx)
	}
}

// noteHeldTopics remembers when the members' topics were created. A removed topic keeps its entry while it is held.
func (g *group) noteHeldTopics(view *state.View) {
	createdMs := map[topic.Name]int64{}
	g.allHeldSeen = true
	for _, m := range g.members {
		for name := range m.held.names() {
			if t, exists := view.Topic(name); exists {
				createdMs[t.Name] = t.CreatedMs
			} else if seenMs, seen := g.createdMs[name]; seen {
				createdMs[name] = seenMs
			} else {
				g.allHeldSeen = false
			}
		}
	}

	g.createdMs = createdMs
}
