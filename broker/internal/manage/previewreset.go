package manage

import (
	"fmt"
	"maps"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// The extent of a reset counts the group's earlier resets, the skipped records, and those of them that are in queues.
const (
	resetAction = "reset"
	resetCounts = 3
)

// resetPlanner adds up the moves of one reset.
type resetPlanner struct {
	caller  *session.Caller
	view    *state.View
	group   anyGroup
	request *protocol.GroupReset

	moves                   []protocol.GroupMove
	ends                    []topic.Position // where the group is afterward
	starts                  []topic.Position // those of ends that the command sets
	again, skipped, deleted uint64
	replays                 uint64
	deletedFrom             map[topic.Name]uint64 // the jobs that each queue may delete
}

// planReset returns the plan for the client, and the new positions for the command. spec has the group's topics. With
// the token of an earlier plan, the positions are those of that plan.
func planReset(c *session.Caller, view *state.View, g anyGroup, spec *protocol.GroupSpec,
	m *protocol.GroupReset) (*protocol.GroupPlan, []topic.Position, *apierror.Error) {
	r := &resetPlanner{caller: c, view: view, group: g, request: m, deletedFrom: map[topic.Name]uint64{}}

	ids := r.selectPartitions(spec)
	if len(ids) > field.PositionsMax {
		return nil, nil, tooManyPositions()
	}

	addMoves := r.addRequested
	if m.Confirm != "" {
		addMoves = r.addConfirmed
	}
	if fail := addMoves(ids); fail != nil {
		return nil, nil, fail
	}

	if g.Kafka != nil {
		r.addOldCommits()
	}

	plan := &protocol.GroupPlan{Moves: r.moves, Kafka: g.Kafka != nil}
	reach := &extent{action: resetAction, ends: r.ends}
	if plan.Kafka {
		reach.subject = uint64(g.Kafka.CreatedMs)
	} else {
		reach.subject = uint64(g.Native.ID)
		plan.Resets = g.Native.Resets
	}
	reach.counts = []uint64{plan.Resets, r.skipped, r.deleted}

	if m.Confirm != "" {
		if fail := reach.checkWithin(m.Confirm, "group "+m.Name); fail != nil {
			return nil, nil, fail
		}
	}

	switch {
	case len(r.ends) == 0:
		return nil, nil,
			apierror.Invalid("group %s has no such partition; to list its partitions, run: waxwing group show %s",
				m.Name, m.Name)
	case m.Start == protocol.StartOffset && len(r.ends) != 1:
		return nil, nil,
			apierror.Invalid("an offset needs exactly one partition, but %d are selected; name a topic and a partition",
				len(r.ends))
	}

	plan.Partial = m.Topic == "" && !g.isVisible(c.Subject(), view)
	if m.Dry {
		plan.Lines = r.lines(plan)
		plan.Confirm = reach.token()
	}
	return plan, r.starts, nil
}

// selectPartitions returns the partitions that the request names. It omits topics that the caller may not see.
func (r *resetPlanner) selectPartitions(spec *protocol.GroupSpec) (ids []topic.PartitionID) {
	m := r.request
	subject := r.caller.Subject()

	for _, t := range r.caller.TopicsOf(r.view, spec) {
		if m.Topic != "" && m.Topic != string(t.Name) || !session.MayUse(subject, t.Name) {
			continue
		}
		for i, id := range t.Partitions {
			if !m.HasPartition || m.Partition == uint32(i) {
				ids = append(ids, id)
			}
		}
	}
	return ids
}

// addRequested moves the group to the position that the request names.
func (r *resetPlanner) addRequested(ids []topic.PartitionID) *apierror.Error {
	found := r.caller.Starts(r.request.Start, r.request.Value, slices.Values(ids))

	for _, id := range ids {
		part, _ := r.view.Partition(id)
		to, fail := found.Of(part)
		if fail != nil {
			return fail
		}
		if fail := r.add(part, to); fail != nil {
			return fail
		}
	}
	return nil
}

// addConfirmed moves the group to the positions of an earlier plan. Partitions that are newer than the plan stay.
func (r *resetPlanner) addConfirmed(ids []topic.PartitionID) *apierror.Error {
	confirmed, fail := parseExtent(r.request.Confirm, resetAction, resetCounts)
	if fail != nil {
		return fail
	}

	ends := confirmed.endsByPartition()
	for _, id := range ids {
		to, isPlanned := ends[id]
		if !isPlanned {
			continue
		}

		// Members may have passed the end that was shown, and skipping must not take them back.
		part, _ := r.view.Partition(id)
		if r.request.Start == protocol.StartLatest {
			cursor, _ := r.cursor(part)
			if cursor.AckFloor >= to && r.group.Native != nil {
				r.keep(part, cursor.AckFloor)
				continue
			}
			to = cursor.NextUnsettled(to)
		}

		if fail := r.add(part, min(max(to, part.Low), part.Next)); fail != nil {
			return fail
		}
	}
	return nil
}

// keep leaves a partition as it is. Setting the same position again would forget what is settled beyond it.
func (r *resetPlanner) keep(part topicstate.Partition, at topic.Offset) {
	r.ends = append(r.ends, topic.Position{Partition: part.ID, Offset: at})
	r.moves = append(r.moves, protocol.GroupMove{Topic: string(part.Topic), Partition: part.Index, From: int64(at),
		To: int64(at), End: int64(part.Next)})
}

// addOldCommits counts what a Kafka group has committed in the queues that it could not empty so far. The reset
// attaches the group with the caller's permissions, which turns those commits into acknowledgements.
func (r *resetPlanner) addOldCommits() {
	seen := map[string]bool{}
	for _, move := range r.moves {
		if seen[move.Topic] {
			continue
		}
		seen[move.Topic] = true

		t, _ := r.view.Topic(topic.Name(move.Topic))
		if !t.Spec.Queue || r.view.CommitsAcknowledge(t.Name, r.group.Kafka.Name) {
			continue
		}

		for _, id := range t.Partitions {
			part, _ := r.view.Partition(id)
			cursor, _ := r.cursor(part)
			r.addDeleted(t.Name, uint64(min(cursor.AckFloor, part.Next)-part.Low))
		}
	}
}

func (r *resetPlanner) addDeleted(queue topic.Name, jobs uint64) {
	if jobs > 0 {
		r.deletedFrom[queue] += jobs
		r.deleted += jobs
	}
}

// cursor returns the group's position in a partition. If the caller may not learn what the group's filters have
// matched, it has only the ack floor, and isExact is false.
func (r *resetPlanner) cursor(part topicstate.Partition) (cursor *groupstate.Cursor, isExact bool) {
	if g := r.group.Kafka; g != nil {
		at := groupstate.CommittedOffset{Partition: part.ID, Offset: part.Low}
		if o, committed := g.Offset(part.ID); committed {
			at.Offset = max(o.Offset, part.Low)
		}
		return r.view.KafkaCursor(&at), true
	}

	cursor, _ = r.view.Cursor(r.group.Native.ID, part.ID)
	if !seesWork(r.caller.Subject(), r.group.Native, part.Topic) {
		return &groupstate.Cursor{AckFloor: cursor.AckFloor}, false
	}
	return cursor, true
}

// add checks and counts the move in one partition.
func (r *resetPlanner) add(part topicstate.Partition, to topic.Offset) *apierror.Error {
	// A queue deletes the records that its groups have passed, so a reset needs a right on the queue.
	name := topic.Name(r.request.Name)
	if fail := r.caller.RequireOnQueue(part.Topic, name); fail != nil {
		return fail
	}

	// The state machine checks this too, but a dry run does not get there.
	t, _ := r.view.Topic(part.Topic)
	cursor, isExact := r.cursor(part)
	if err := t.CheckSkipping(); err != nil && to > cursor.AckFloor {
		return apierror.Rejected(protocol.CodeConflict, err.Error())
	}

	// The reset settles all records below the new position, and forgets what was settled from there on.
	floor := min(cursor.AckFloor, part.Next) // A Kafka client can commit beyond the end.
	split := min(max(to, floor), part.Next)
	skipped := cursor.Unsettled(floor, split)

	again := int64(part.Next - to)
	if isExact {
		again -= int64(cursor.Unsettled(split, part.Next))
	}

	isAttached := r.view.Attachment(t.Name, name) != nil
	if isExact && isAttached && again > 0 {
		again -= int64(r.view.Queue(t).FinishedJobs(part.ID).Count(topic.OffsetRange{From: to, End: part.Next}))
	}
	again = max(again, 0)

	// A detached group counts, too, because it is attached again when a member joins.
	if t.Spec.Queue {
		r.addDeleted(t.Name, skipped)
	}

	for range cursor.PendingReplays() {
		r.replays++
	}

	r.again += uint64(again)
	r.skipped += skipped
	r.ends = append(r.ends, topic.Position{Partition: part.ID, Offset: to})
	r.starts = append(r.starts, topic.Position{Partition: part.ID, Offset: to})
	r.moves = append(r.moves, protocol.GroupMove{Topic: string(part.Topic), Partition: part.Index,
		From: int64(cursor.AckFloor), To: int64(to), End: int64(part.Next), Again: again, Skipped: int64(skipped)})
	return nil
}

// lines describes the reset. The counts are upper bounds, because they include expired and filtered records.
func (r *resetPlanner) lines(plan *protocol.GroupPlan) []string {
	lines := []string{fmt.Sprintf("The group gets up to %s again, and skips up to %s.", plural(r.again, "record"),
		plural(r.skipped, "record"))}
	if !plan.Kafka {
		lines = append(lines, "Records from the new position on that its members finish meanwhile may be delivered again.")
	}
	if r.replays > 0 {
		lines = append(lines, fmt.Sprintf("Replayed records that are still delivered: %d.", r.replays))
	}

	queues := slices.Sorted(maps.Keys(r.deletedFrom))
	for _, queue := range queues[:min(len(queues), unfinishedShown)] {
		lines = append(lines, fmt.Sprintf("The queue %s deletes up to %s, once its other groups have finished them.",
			queue, plural(r.deletedFrom[queue], "record")))
	}

	switch {
	case len(queues) > unfinishedShown:
		lines = append(lines, fmt.Sprintf("Further queues: %d. All queues together delete up to %s.",
			len(queues)-unfinishedShown, plural(r.deleted, "record")))
	case len(queues) == 0:
		lines = append(lines, "The reset deletes no records.")
	}

	if plan.Partial {
		lines = append(lines, "The group may have topics that you may not see. Its positions in those stay as they are.")
	}
	return lines
}
