package group

import (
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// DeadCount counts the dead records of a group.
type DeadCount struct {
	All      uint64 // parked records and dead letters
	Parked   uint64
	Complete bool // false if the viewer may not see some of them
}

// DeadViewer says which dead records of a group somebody may count.
type DeadViewer struct {
	SeesWork        func(topic.Name) bool // whether it may see the group's work in a topic
	SeesAllWork     bool                  // the same for all topics that the group has now
	SeesDeadLetters bool                  // whether it may use the dead-letter topic
}

// CountDead counts the parked records of a group and its dead letters, without reading them. It includes the topics
// that the group has left.
//
// Other groups may share the dead-letter topic, so it counts at most as many dead letters as the group has written and
// not settled.
func CountDead(view *state.View, g *groupstate.Group, viewer DeadViewer) DeadCount {
	deadLetterTopic := g.Spec.DeadLetterTopic()

	var parked, copied, hiddenParked, hiddenCopied, written uint64
	for id := range view.DeadPartitions(g.ID) {
		p, _ := view.Partition(id)
		cursor, _ := view.Cursor(g.ID, id)
		here := uint64(cursor.ParkedCount())
		elsewhere := cursor.Dead - min(cursor.Dead, here)

		switch {
		case p.Topic == deadLetterTopic:
			written += cursor.Dead
		case viewer.SeesWork(p.Topic):
			parked += here
			copied += elsewhere
		default:
			hiddenParked += here
			hiddenCopied += elsewhere
		}
	}

	if deadLetterTopic != "" && !viewer.SeesDeadLetters {
		return DeadCount{All: parked, Parked: parked}
	}

	// Only written still counts the dead letters from a removed topic, but it also counts those from forbidden ones.
	all := unsettledDeadLetters(view, g, max(copied+hiddenCopied, written))
	shown := all
	if !viewer.SeesAllWork || hiddenCopied > 0 {
		shown = unsettledDeadLetters(view, g, copied)
	}

	complete := viewer.SeesAllWork && hiddenParked == 0 && shown == all
	return DeadCount{All: parked + shown, Parked: parked, Complete: complete}
}

// unsettledDeadLetters returns how many are left, at most, of a number of dead letters that a group has written.
func unsettledDeadLetters(view *state.View, g *groupstate.Group, written uint64) uint64 {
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
