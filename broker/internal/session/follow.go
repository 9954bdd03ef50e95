package session

import (
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// refresh applies changes of the policy and the topics. As a rule it looks only at the topics that have changed.
func (s *subscription) refresh() *apierror.Error {
	generation := s.generation.Load() // It is read first, so that it is not ahead of the view.
	view := s.caller.Node.Replica.View()

	current := s.caller.NewReader(policy.Subscribe)
	newPolicy := s.reader.policy != current.policy
	if newPolicy {
		s.reader = current
		if fail := s.recheck(); fail != nil {
			return fail
		}
	} else if generation == view.Generation() {
		return nil
	}

	leftOut := s.leftOut
	joining := &joiner{subscription: s, view: view}
	changes, known := view.TopicsChangedSince(generation)
	if !known || newPolicy && s.denied || s.incomplete.Load() && s.hasRoom() {
		s.dropMissing(view)
		joining.joinAll()
	} else {
		joining.followAll(changes)
	}
	s.generation.Store(view.Generation())

	// This runs after every change of topics, so tell the client only when the number has grown.
	if fail := joining.fail; fail != nil && s.leftOut > leftOut {
		s.caller.Node.Metrics.Failed(fail)
		s.caller.Output.Push(&protocol.Event{Type: protocol.EventLimited, Sub: s.id, Value: uint64(s.leftOut),
			Code: fail.Code(), Text: fail.Text()}, 0)
	}
	return nil
}

// hasRoom reports whether the identity may read another partition.
func (s *subscription) hasRoom() bool {
	if fail := s.caller.ReservePositions(1); fail != nil {
		return false
	}

	s.caller.Account.ReleasePositions(1)
	return true
}

// recheck checks patterns and partitions against a new policy.
func (s *subscription) recheck() *apierror.Error {
	subject := s.reader.subject()
	for _, pattern := range s.patterns {
		if d := subject.DecidePattern(policy.Subscribe, pattern); !d.Allow {
			return s.caller.Denied(policy.Subscribe, pattern.String(), d)
		}
	}

	for _, cur := range s.cursors {
		if d := subject.Decide(policy.Subscribe, cur.key.name); !d.Allow {
			s.denied = true
			s.remove(cur)
			s.caller.Output.Push(&protocol.Event{Type: protocol.EventDenied, Sub: s.id, Topic: string(cur.key.name),
				Partition: cur.key.partition, Code: protocol.CodeDenied, Text: d.Reason}, 0)
		}
	}
	return nil
}

// dropMissing removes partitions whose topic was deleted or created again.
func (s *subscription) dropMissing(view *state.View) {
	for _, cur := range s.cursors {
		if t, ok := view.Topic(cur.key.name); !ok || t.Incarnation != cur.key.incarnation {
			s.leave(cur)
		}
	}
}

// joiner adds partitions to a subscription, during one refresh. They start at their first record. The limit
// limits.partitions_per_subscription does not apply here, because other clients create these partitions.
type joiner struct {
	*subscription
	view *state.View
	fail *apierror.Error // the first refusal by a limit; further partitions are only counted
}

func (j *joiner) followAll(changes []topicstate.TopicChange) {
	for _, change := range changes {
		j.follow(change)
	}

	// A removal may have made room for partitions that were left out.
	if j.incomplete.Load() && j.hasRoom() {
		j.joinAll()
	}
}

// follow adds or removes the partitions of one change.
func (j *joiner) follow(change topicstate.TopicChange) {
	if change.Name == "" || !j.matches(change.Name) || !j.mayRead(change.Name) {
		return
	}

	t := j.view.TopicByIncarnation(change.Incarnation)
	for index := change.From; index < change.To; index++ {
		key := cursorKey{change.Name, change.Incarnation, index}
		switch {
		case !j.wantsPartition(index):
		case change.Removed && j.cursors[key] != nil:
			j.leave(j.cursors[key])
		case change.Removed:
			j.leftOut = max(j.leftOut-1, 0)
		case t == nil:
			j.leftOut++ // The topic is gone again. Its removal follows, and takes this back.
		default:
			j.join(key, t.Partitions[index])
		}
	}
}

// joinAll adds every partition that is missing.
func (j *joiner) joinAll() {
	j.fail = nil
	j.leftOut = 0
	j.denied = false
	j.incomplete.Store(false)

	j.eachPartition(j.view, func(key cursorKey, id topic.PartitionID) bool {
		j.join(key, id)
		return true
	})
}

func (j *joiner) join(key cursorKey, id topic.PartitionID) {
	if j.cursors[key] != nil {
		return
	}

	if j.fail == nil {
		j.fail = j.caller.ReservePositions(1)
	}
	if j.fail != nil {
		j.leftOut++
		j.incomplete.Store(true)
		return
	}

	j.joinOne(j.view, key, id)
}

// joinOne adds one partition at its first record, and tells the client.
func (s *subscription) joinOne(view *state.View, key cursorKey, id topic.PartitionID) {
	p, _ := view.Partition(id)
	s.add(key, id, p.Low)
	s.caller.Output.Push(&protocol.Event{Type: protocol.EventAssigned, Sub: s.id, Topic: string(key.name),
		Partition: key.partition, Value: uint64(key.incarnation)}, 0)
	if p.Low > 0 { // Report a gap: the client may have read part of the partition before it was disconnected.
		s.caller.Output.Push(&protocol.Event{Type: protocol.EventGap, Sub: s.id, Topic: string(key.name),
			Partition: key.partition, Value: uint64(p.Low), Code: protocol.CodeTrimmed}, 0)
	}
	s.await(s.cursors[key])
}
