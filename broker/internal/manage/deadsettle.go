package manage

import (
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// SettleDeadRecords replays or purges dead records, or checks a purge. It does not check whether the records are dead:
// whoever manages a group may have any record of its topics delivered to it, as with a reset.
func SettleDeadRecords(c *session.Caller, auth cluster.AuthVersion, m *protocol.DeadSettle) (protocol.Message,
	*apierror.Error) {
	name := topic.Name(m.Group)

	// The rights depend on which queues keep records for the group, so this node needs the latest state.
	if fail := c.After(protocol.AfterLinearizable); fail != nil {
		return nil, fail.WithOutcome(protocol.OutcomeRejected)
	}

	g, ok := c.Node.Replica.View().Group(name)
	switch {
	case !ok:
		return nil, group.NotNative(c.Node.Replica.View(), name)
	case len(m.Items) == 0:
		return nil, apierror.Invalid("the request names no dead records")
	}

	if fail := maySettleDead(c, g, m); fail != nil {
		return nil, fail
	}

	// Partitions are named by number. Those of hidden topics count as missing, or the result would reveal their names
	// and offsets.
	m.Items = slices.DeleteFunc(m.Items, func(item protocol.DeadItem) bool {
		isHidden := isHiddenPartition(c, purgedPosition(item).Partition)
		return isHidden || m.Op == protocol.DeadReplay && isHiddenPartition(c, topic.PartitionID(item.ID))
	})

	var cmd []byte
	switch m.Op {
	case protocol.DeadReplay:
		cmd = state.Encode(&groupstate.ReplayDead{Group: name, ID: g.ID, Items: redeliveries(m.Items),
			By: string(c.Peer.Principal)})
	case protocol.DeadPurge, protocol.DeadCheckPurge:
		spans, deadLetters := spansOf(m.Items)
		purge := groupstate.PurgeDead{Group: name, ID: g.ID, Items: spans, By: string(c.Peer.Principal)}
		if deadLetters { // Purging deletes them from the dead-letter topic, which needs a right on that topic.
			if fail := c.Require(session.Managing, g.Spec.DeadLetterTopic()); fail != nil {
				return nil, fail
			}
			if fail := mayDeleteSomeDeadLetters(c, g.Spec.DeadLetterTopic(), settledAfter(c, g, m.Items)); fail != nil {
				return nil, fail
			}
			purge.DeadLetter = g.Spec.DeadLetterTopic()
		}

		cmd = state.Encode(&purge)
		if m.Op == protocol.DeadCheckPurge {
			if fail := checkDeadPurge(c, auth, cmd); fail != nil {
				return nil, fail
			}
			return &protocol.DeadRecords{Lines: deadPurgeLines(c, g, &purge, m.Items)}, nil
		}
	default:
		return nil, apierror.Invalid("unknown operation %d for dead records; 1 replays them, 2 purges them, "+
			"3 checks a purge", m.Op)
	}

	r, index, fail := c.Do(auth, cmd)
	if fail != nil {
		return nil, fail
	}

	response := &protocol.DeadRecords{Applied: index, Count: r.Count}
	if m.Op == protocol.DeadPurge {
		response.Readable = readableLetters(c.Node.Replica.View(), m.Items)
	}
	return response, nil
}

// checkDeadPurge fails if the state machine would refuse the command of a purge. It changes nothing.
func checkDeadPurge(c *session.Caller, auth cluster.AuthVersion, cmd []byte) *apierror.Error {
	release, fail := c.Admit(cmd)
	if fail != nil {
		return fail
	}
	defer release()

	if r, refused := c.Refuses(auth, cmd); refused {
		return apierror.FromResult(&r)
	}

	return nil
}

// isHiddenPartition reports whether a partition is missing, or belongs to a topic that the caller may not see.
func isHiddenPartition(c *session.Caller, id topic.PartitionID) bool {
	p, exists := c.Node.Replica.View().Partition(id)
	return !exists || !session.MayUse(c.Subject(), p.Topic)
}

// settledAfter selects the dead letters that a group has settled once it has purged some items. The purge may delete
// all of these, even if another group has written them.
func settledAfter(c *session.Caller, g *groupstate.Group, items []protocol.DeadItem) func(topic.Position) bool {
	purged := map[topic.Position]bool{}
	for _, item := range items {
		purged[purgedPosition(item)] = true
	}

	view := c.Node.Replica.View()
	return func(at topic.Position) bool {
		cursor, exists := view.Cursor(g.ID, at.Partition)
		return purged[at] || exists && cursor.Settled(at.Offset)
	}
}

// purgedPosition returns where the dead letter of an item is, or else its parked record.
func purgedPosition(item protocol.DeadItem) topic.Position {
	if item.DeadLetterID != 0 {
		return positionOf(item.DeadLetterID, item.DeadLetterOffset)
	}
	return positionOf(item.ID, item.Offset)
}

func redeliveries(items []protocol.DeadItem) (list []groupstate.ReplayItem) {
	for _, i := range items {
		list = append(list, groupstate.ReplayItem{Record: positionOf(i.ID, i.Offset),
			DeadLetter: positionOf(i.DeadLetterID, i.DeadLetterOffset)})
	}
	return list
}

// spansOf merges adjacent records into spans, and reports whether there are dead letters among them.
func spansOf(items []protocol.DeadItem) (list []groupstate.Span, deadLetters bool) {
	for _, i := range items {
		at := purgedPosition(i)
		deadLetters = deadLetters || i.DeadLetterID != 0

		if last := len(list) - 1; last >= 0 && list[last].Partition == at.Partition &&
			list[last].Offset+topic.Offset(list[last].Count) == at.Offset {
			list[last].Count++
			continue
		}
		list = append(list, groupstate.Span{Position: at, Count: 1})
	}
	return list, deadLetters
}

func positionOf(id uint64, offset int64) topic.Position {
	return topic.Position{Partition: topic.PartitionID(id), Offset: max(topic.Offset(offset), 0)}
}
