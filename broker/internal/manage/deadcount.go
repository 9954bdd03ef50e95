package manage

import (
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/identity/policy"
)

// countDead counts the parked records of a group and its dead letters, without reading them. It includes the topics
// that the group has left, and leaves out those in which the subject may not see its work.
// visible says that the subject may use all present topics of the group.
//
// Other groups may share the dead-letter topic, so it counts at most as many dead letters as the group has written and
// not settled.
func countDead(subject *policy.Subject, view *state.View, g *state.Group, visible bool) (dead uint64, complete bool) {
	deadLetterTopic := g.Spec.DeadLetterTopic()
	visible = visible && seesAllWork(subject, g)

	var parked, copied, hiddenParked, hiddenCopied, written uint64
	for id := range view.DeadPartitions(g.ID) {
		p, _ := view.Partition(id)
		cursor, _ := view.Cursor(g.ID, id)
		here := uint64(cursor.ParkedCount())
		elsewhere := cursor.Dead - min(cursor.Dead, here)

		switch {
		case p.Topic == deadLetterTopic:
			written += cursor.Dead
		case seesWork(subject, g, p.Topic):
			parked += here
			copied += elsewhere
		default:
			hiddenParked += here
			hiddenCopied += elsewhere
		}
	}

	if deadLetterTopic != "" && !session.MayUse(subject, deadLetterTopic) {
		return parked, false
	}

	// Only written still counts the dead letters from a removed topic, but it also counts those from forbidden ones.
	all := unsettledDeadLetters(view, g, max(copied+hiddenCopied, written))
	shown := all
	if !visible || hiddenCopied > 0 {
		shown = unsettledDeadLetters(view, g, copied)
	}

	return parked + shown, visible && hiddenParked == 0 && shown == all
}

// unsettledDeadLetters returns how many are left, at most, of a number of dead letters that a group has written.
func unsettledDeadLetters(view *state.View, g *state.Group, written uint64) uint64 {
	t, ok := view.Topic(g.Spec.DeadLetterTopic())
	if !ok || written == 0 {
		return 0
	}

	var pending, settled uint64
	for _, id := range t.Partitions {
		cursor, _ := view.Cursor(g.ID, id)
		pending += cursor.Pending(view.NextOffset(id))
		settled += uint64(cursor.AckFloor) + cursor.SettledCount() - min(cursor.Lost, uint64(cursor.AckFloor))
	}

	return min(pending, written-min(written, settled))
}
