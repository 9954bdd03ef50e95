package manage

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// deadPurgeLines says what a purge of dead records would delete, and what would stay.
func deadPurgeLines(c *session.Caller, g *groupstate.Group, purge *groupstate.PurgeDead,
	items []protocol.DeadItem) []string {
	view := c.Node.Replica.View()
	lows := view.LowsAfterPurge(g, purge)
	var lettersGo, lettersStay, originalsGo, originalsStay bool

	for _, item := range items {
		if item.DeadLetterID != 0 {
			at := purgedPosition(item)
			lettersGo = lettersGo || at.Offset < lows[at.Partition]
			lettersStay = lettersStay || at.Offset >= lows[at.Partition]
		}

		p, _ := view.Partition(topic.PartitionID(item.ID))
		if t, exists := view.Topic(p.Topic); exists && session.MayUse(c.Subject(), t.Name) {
			originalsGo = originalsGo || t.Spec.Queue
			originalsStay = originalsStay || !t.Spec.Queue
		}
	}

	var lines []string
	if lettersStay {
		which := "The dead letters"
		if lettersGo {
			which = "Some of the dead letters"
		}
		lines = append(lines, fmt.Sprintf("%s stay readable in %s, because other records come before them, or another "+
			"group has not consumed them.", which, purge.DeadLetter))
	} else if lettersGo {
		lines = append(lines, fmt.Sprintf("The dead letters are deleted from %s.", purge.DeadLetter))
	}

	if originalsGo {
		lines = append(lines, "Queues delete the original records, unless another group still needs them.")
	}
	if originalsStay {
		lines = append(lines, "Topics that are not queues keep the original records.")
	}
	return lines
}

// readableLetters counts the dead letters among some items that are still in their topic.
func readableLetters(view *state.View, items []protocol.DeadItem) (count uint64) {
	for _, item := range items {
		p, exists := view.Partition(topic.PartitionID(item.DeadLetterID))
		if exists && topic.Offset(item.DeadLetterOffset) >= p.Low {
			count++
		}
	}
	return count
}
