package manage

import (
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// ResetGroup moves a native or Kafka group to another position, and returns the moves. With m.Dry it only plans them.
func ResetGroup(c *session.Caller, auth cluster.AuthVersion,
	m *protocol.GroupReset) (protocol.Message, *apierror.Error) {
	name := topic.Name(m.Name)

	// This node must know the latest records, and which topics are queues.
	if fail := c.After(protocol.AfterLinearizable); fail != nil {
		return nil, fail.WithOutcome(protocol.OutcomeRejected)
	}

	view := c.Node.Replica.View()
	if g, ok := view.KafkaGroup(name); ok {
		return resetKafkaGroup(c, auth, g, m)
	}
	g, ok := view.Group(name)
	if !ok {
		return nil, group.NotFound(name)
	}

	plan := &protocol.GroupPlan{Resets: g.Resets}
	starts, fail := plannedMoves(c, view, &g.Spec, m, plan, func(p state.Partition) topic.Offset {
		cur, _ := view.Cursor(g.ID, p.ID)
		return cur.AckFloor
	})
	if fail != nil || m.Dry {
		return plan, fail
	}

	// The id and the reset count make the command fail if the group was replaced or reset meanwhile.
	r, index, fail := c.Do(auth, state.Encode(&state.ResetGroup{Name: name, ID: g.ID, Resets: m.Resets,
		Starts: starts, By: string(c.Peer.Principal)}))
	if fail != nil {
		return nil, fail
	}

	c.Node.Logger.Info("group reset", "group", name, "by", c.Peer.Principal)
	plan.Applied = index
	plan.Resets = r.Resets
	return plan, nil
}

// plannedMoves computes the new position of each partition that the request selects. It adds the moves to the plan for
// the client, and returns the positions for the command. It omits topics that the client may not see. from returns the
// old position in a partition.
func plannedMoves(c *session.Caller, view *state.View, spec *state.GroupSpec, m *protocol.GroupReset,
	plan *protocol.GroupPlan, from func(state.Partition) topic.Offset) (starts []state.Position, fail *apierror.Error) {
	subject := c.Subject()
	var ids []topic.PartitionID
	for _, t := range c.TopicsOf(view, spec) {
		if m.Topic != "" && m.Topic != string(t.Name) || !session.MayUse(subject, t.Name) {
			continue
		}
		for i, id := range t.Partitions {
			if !m.HasPartition || m.Partition == uint32(i) {
				ids = append(ids, id)
			}
		}
	}
	if len(ids) > state.PositionsMax {
		return nil, tooManyPositions()
	}

	found := c.Starts(m.Start, m.Value, slices.Values(ids))
	for _, id := range ids {
		part, _ := view.Partition(id)

		// A queue deletes the records that its groups have passed, so a reset needs a right on the queue.
		if fail := c.RequireOnQueue(part.Topic, topic.Name(m.Name)); fail != nil {
			return nil, fail
		}

		to, fail := found.Of(part)
		if fail != nil {
			return nil, fail
		}

		// The state machine checks this too, but a dry run does not get there.
		t, _ := view.Topic(part.Topic)
		skips := to > max(from(part), part.Low)
		if err := t.CheckSkipping(); err != nil && skips {
			return nil, apierror.Rejected(protocol.CodeConflict, err.Error())
		}

		starts = append(starts, state.Position{Partition: id, Offset: to})
		distance := int64(to - from(part))
		if distance < 0 && view.Attachment(t.Name, topic.Name(m.Name)) != nil {
			distance += int64(view.Queue(t).FinishedJobs(id).Count(state.OffsetRange{From: to, End: from(part)}))
		}

		plan.Moves = append(plan.Moves, protocol.GroupMove{Topic: string(part.Topic), Partition: part.Index,
			From: int64(from(part)), To: int64(to), End: int64(part.Next), Again: max(-distance, 0), Skipped: max(distance, 0)})
	}

	switch {
	case len(starts) == 0:
		return nil,
			apierror.Invalid("group %s has no such partition; to list its partitions, run: waxwing group show %s",
				m.Name, m.Name)
	case m.Start == protocol.StartOffset && len(starts) != 1:
		return nil,
			apierror.Invalid("an offset needs exactly one partition, but %d are selected; name a topic and a partition",
				len(starts))
	}

	return starts, nil
}
