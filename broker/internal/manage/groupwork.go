package manage

import (
	"slices"
	"sort"

	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// addWork adds the retries and the scheduled records of a group to info, for the topics that the caller may see.
func addWork(c *session.Caller, view *state.View, g *groupstate.Group, info *protocol.GroupInfo) {
	subject := c.Subject()

	// A retry that a member is working on must not be listed as waiting too. Its lease has the number of the current
	// attempt, while the state has that of the previous one.
	held := map[protocol.GroupRecord]bool{}
	for _, w := range info.Members.Work {
		w.Attempt--
		held[w.GroupRecord] = true
	}

	consumed := map[topic.PartitionID]bool{}
	for _, t := range c.TopicsOf(view, &g.Spec) {
		if !session.MayUse(subject, t.Name) {
			continue
		}

		// Reasons may quote records, so only a consumer sees them, and the list of scheduled records. Others get counts.
		mayConsume := subject.DecideGroup(g.Name).Allow && subject.Decide(policy.Consume, t.Name).Allow
		showsWork := seesWork(subject, g, t.Name)

		for i, id := range t.Partitions {
			info.Scheduled.Count += view.ScheduledFor(id)
			if mayConsume {
				consumed[id] = true
			}

			if !showsWork {
				continue
			}

			cur, _ := view.Cursor(g.ID, id)
			for at, a := range cur.Attempts() {
				r := protocol.GroupRetry{Due: codec.TimeOf(a.DueMs), GroupRecord: protocol.GroupRecord{Topic: string(t.Name),
					Partition: uint32(i), Offset: int64(at), Attempt: a.Counted(a.Count)}}
				if held[r.GroupRecord] {
					continue
				}

				if group.PostponedByWorker(a) {
					r.Postponed = true
					r.Attempt++ // Show the attempt that the member has seen.
				}
				if mayConsume {
					r.Reason = a.Reason
				}
				addRetry(&info.Retries, &r)
			}
		}
	}

	hideUnreadableReasons(c, view, info.Retries.List)

	for _, s := range view.FirstScheduled(consumed, protocol.GroupRecordsMax) {
		target, _ := view.Partition(s.Target)
		info.Scheduled.List = append(info.Scheduled.List, protocol.ScheduledRecord{ID: uint64(s.ID),
			Topic: string(target.Topic), Partition: target.Index, Due: codec.TimeOf(s.DueMs), Postponed: s.Postponed})
	}
}

// hideUnreadableReasons removes the reason of each retry whose record the caller cannot read now. Only the record
// shows whether it is a dead letter from a topic that the caller may not read.
func hideUnreadableReasons(c *session.Caller, view *state.View, retries []protocol.GroupRetry) {
	memory := c.ReadReservation(group.OneBatch)
	defer memory.Release()

	reader := c.NewReader(policy.Consume)
	records := reader.Records()
	isReadable := func(r *protocol.GroupRetry) bool {
		if records.BytesRead() >= deadOriginalsBytes || !memory.Acquire(c.Context()) {
			return false
		}

		t, _ := view.Topic(topic.Name(r.Topic))
		_, _, err := records.At(t.Partitions[r.Partition], topic.Offset(r.Offset))
		return err == nil
	}

	for i := range retries {
		if r := &retries[i]; r.Reason != "" && !isReadable(r) {
			r.Reason = ""
		}
	}
}

// addRetry counts a retry, and lists it if it is among the first that are due.
func addRetry(to *protocol.GroupRetries, r *protocol.GroupRetry) {
	to.Count++
	i := sort.Search(len(to.List), func(i int) bool { return to.List[i].Due.After(r.Due) })
	if i < protocol.GroupRecordsMax {
		to.List = slices.Insert(to.List[:min(len(to.List), protocol.GroupRecordsMax-1)], i, *r)
	}
}
