package manage

import (
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/schedulestate"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// ListScheduled lists the scheduled records of the caller, or of all publishers.
func ListScheduled(c *session.Caller, m *protocol.ScheduleList) (protocol.Message, *apierror.Error) {
	if m.All {
		if fail := c.Has(policy.Admin); fail != nil {
			return nil, fail
		}
	}

	limit := pageOf(m.Max, pageEntriesMax)
	answer := &protocol.Schedules{}
	bytes := 0
	view := c.Node.Replica.View()
	for s := range view.Schedule(topic.Offset(min(m.From, 1<<62))) { // The bound keeps the offset positive.
		if !m.All && s.By != string(c.Peer.Principal) {
			continue
		}
		if len(answer.Records) == limit || bytes > pageBytesMax {
			answer.More = true
			break
		}

		target, _ := view.Partition(s.Target)
		bytes += 128 + len(target.Topic) + len(s.By) + len(s.Postponed) // An estimate, so that the page fits a frame.
		answer.Records = append(answer.Records, protocol.ScheduledRecord{ID: uint64(s.ID), Topic: string(target.Topic),
			Partition: target.Index,
			Due:       codec.TimeOf(s.DueMs), Created: codec.TimeOf(s.CreatedMs),
			Publisher: s.By, Postponed: s.Postponed, Next: codec.TimeOf(s.NextMs)})
	}

	return answer, nil
}

// CancelScheduled cancels a scheduled record.
func CancelScheduled(c *session.Caller, auth cluster.AuthVersion, m *protocol.ScheduleCancel) (protocol.Message,
	*apierror.Error) {
	cmd := schedulestate.CancelScheduled{ID: topic.Offset(min(m.ID, 1<<62)), By: string(c.Peer.Principal)}
	if c.Subject().Has(policy.Admin).Allow {
		cmd.By, cmd.Admin = "", cmd.By // Without By, the command cancels a record of any publisher.
	}

	_, index, fail := c.Do(auth, state.Encode(&cmd))
	if fail != nil {
		return nil, fail
	}

	c.LogRoutine("scheduled record removed", "id", m.ID)
	return &protocol.OK{Applied: index}, nil
}
