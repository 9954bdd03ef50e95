package page

import (
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// recordStatus is the part of a record's page that shows what each group has done with it.
type recordStatus struct {
	Groups  []groupState
	More    bool
	Problem *problem
}

type groupState struct {
	protocol.RecordInGroup
	MayRetry, MaySetAside bool
}

func loadRecordStatus(req *pageRequest, name string, partition uint32, offset int64) *recordStatus {
	response, err := call[*protocol.RecordStatus](req, &protocol.RecordGet{Topic: name, Partition: partition,
		Offset: offset})
	if err != nil {
		return &recordStatus{Problem: problemOf(err)}
	}

	s := &recordStatus{More: response.More}
	for _, g := range response.Groups {
		mayChange := !g.Kafka && req.lacksOn(session.ManagingGroup, g.Group) == nil &&
			req.caller.PassesOnQueue(topic.Name(name))
		isRetrying := g.State == protocol.RecordRetrying
		s.Groups = append(s.Groups, groupState{RecordInGroup: g, MayRetry: mayChange && isRetrying,
			MaySetAside: mayChange && req.mayCopy(name) && (isRetrying || g.State == protocol.RecordWaiting)})
	}
	return s
}

// mayCopy reports whether the caller may have records of a topic copied into a dead-letter topic.
func (req *pageRequest) mayCopy(name string) bool {
	return slices.ContainsFunc([]policy.Verb{policy.Subscribe, policy.Consume, policy.Manage},
		func(v policy.Verb) bool { return req.caller.Subject().Decide(v, topic.Name(name)).Allow })
}

var recordOps = map[string]uint8{"retry": protocol.RecordRetry, "set-aside": protocol.RecordSetAside}

// changeRecords retries or sets aside the record that the form names, or all retries of the group.
func changeRecords(req *pageRequest) (any, error) {
	op := req.form.Get("op")
	m := &protocol.RecordChange{Group: req.Query("group"), Op: recordOps[op], All: req.form.Has("all"),
		Topic: req.form.Get("topic")}
	if m.Op == 0 {
		return nil, apierror.Invalid("op must be retry or set-aside")
	}

	if !m.All {
		at, err := parsePosition(req.form.Get("at"), 2)
		if err != nil {
			return nil, err
		}
		m.Partition, m.Offset = uint32(at[0]), at[1]
	}

	response, err := call[*protocol.RecordsChanged](req, m)
	switch {
	case err != nil:
		return nil, err
	case m.All:
		return req.backToGroup(op, "count", response.Count), nil
	}
	return redirect(link("record", "topic", m.Topic, "partition", m.Partition, "offset", m.Offset, "done", op)), nil
}
