package client

import "github.com/waxwing-mq/waxwing/protocol"

// Assignment is one partition of a subscription.
type Assignment struct {
	Topic       string
	Partition   uint32
	Incarnation uint64
	Next        int64 // the next offset expected from the broker; earlier records may still be buffered

	// The offsets from Start up to, but not including, End were stored when the subscription opened, and are read first.
	// Both are 0 for a partition that was assigned later.
	Start, End int64
}

// Assignments returns the current partitions of the subscription, in no order.
func (s *Subscription) Assignments() []Assignment {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.assignmentsLocked()
}

func (s *Subscription) assignmentsLocked() []Assignment {
	all := make([]Assignment, 0, len(s.parts))
	for _, p := range s.parts {
		all = append(all, Assignment{p.topic, p.num, p.incarnation, p.received, p.start, p.end})
	}
	return all
}

// assign adopts the partitions of a SUBSCRIBED. The first such answer opens the subscription, and fixes the ends for
// StopAtEnd. Later ones come after a reconnect.
func (s *Subscription) assign(sess *session, assignments []protocol.Assignment) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.sess != sess {
		return // a late answer from a session that the subscription has left
	}

	s.retry.reset()
	if s.running {
		s.reassignLocked(assignments)
		return
	}

	s.running = true
	for i := range assignments {
		a := &assignments[i]
		p := s.addPartitionLocked(a.Topic, a.Partition, a.Incarnation, a.Start)
		p.start, p.end = a.Start, a.End
		if s.opts.StopAtEnd {
			p.stop = a.End
			if a.Start < a.End {
				// This field belongs to the reading goroutine, but Subscribe has not returned yet.
				s.unfinished++
			}
			p.finished = a.Start >= a.End
		}

		// The requested offset is already deleted. Report the missing records as a gap.
		if s.start == protocol.StartOffset && s.startValue < a.Start {
			p.position = s.startValue
			p.received = s.startValue
			s.gapLocked(p, a.Start)
		}
	}

	closeOnce(s.opened) // lets Subscribe return
}

// reassignLocked compares the partitions that the broker serves after a reconnect with those from before. It queues an
// event for everything that happened in between: recreated or deleted topics, deleted records, and new partitions.
func (s *Subscription) reassignLocked(assignments []protocol.Assignment) {
	served := make(map[string]bool, len(assignments))
	for i := range assignments {
		a := &assignments[i]
		served[a.Topic] = true
		p := s.parts[partitionKey{a.Topic, a.Partition}]
		if p != nil && p.incarnation != a.Incarnation {
			s.recreatedLocked(a.Topic)
			p = nil
		}
		if p != nil {
			s.gapLocked(p, a.Start)
			continue
		}

		s.addPartitionLocked(a.Topic, a.Partition, a.Incarnation, a.Start)
		s.pushLocked(delivery{event: &AssignedEvent{Topic: a.Topic, Partition: a.Partition}})
	}

	// A topic is gone if the request had a cursor for it and the answer leaves it out.
	for key, p := range s.parts {
		if p.listed && !served[key.topic] {
			s.recreatedLocked(key.topic)
		}
	}

	// The move to a connection with a new certificate is no interruption, so the program is not told.
	if !s.moved {
		s.pushLocked(delivery{event: &ResumedEvent{}})
	}
}

// addPartitionLocked adds a partition that is read from the offset start. With StopAtEnd it counts as finished, because
// partitions that are created later are not read; assign sets the ends of the initial ones.
func (s *Subscription) addPartitionLocked(name string, num uint32, inc uint64, start int64) *subPartition {
	p := &subPartition{topic: name, num: num, incarnation: inc, received: start, position: start, stop: noStop}
	if s.opts.StopAtEnd {
		p.stop, p.finished = 0, true
	}
	s.parts[partitionKey{name, num}] = p
	return p
}

// removePartitionLocked removes a partition if it has this incarnation, and tells the reader. Incarnation 0 matches
// any. The program gets the event e only once for a topic, when its last partition is removed.
func (s *Subscription) removePartitionLocked(key partitionKey, inc uint64, e Event) {
	p := s.parts[key]
	if p == nil || inc != 0 && p.incarnation != inc {
		return
	}

	delete(s.parts, key)
	for other := range s.parts {
		if other.topic == key.topic {
			e = nil
			break
		}
	}
	s.pushLocked(delivery{event: e, removed: p})
}

// gapLocked skips the records of a partition below the offset to, and queues a GapEvent if there are any.
func (s *Subscription) gapLocked(p *subPartition, to int64) {
	if to <= p.received {
		return
	}
	s.pushLocked(delivery{part: p, next: to,
		event: &GapEvent{Topic: p.topic, Partition: p.num, From: p.received, To: to}})
	p.received = to
}

// changeClusterLocked saves the cursors for the cluster that the client has left, and restores those for the cluster
// that it has reached. Offsets of one cluster mean nothing in another, even under the same incarnation: a restored
// cluster gives them to other records.
func (s *Subscription) changeClusterLocked(from, to string) {
	s.cursors[from] = s.assignmentsLocked()
	for key := range s.parts {
		s.recreatedLocked(key.topic)
	}
	for _, a := range s.cursors[to] {
		s.addPartitionLocked(a.Topic, a.Partition, a.Incarnation, a.Next)
		s.pushLocked(delivery{event: &AssignedEvent{Topic: a.Topic, Partition: a.Partition}})
	}
	delete(s.cursors, to)
}

// dropAll forgets all cursors, because their topics are gone. It reports whether there were any.
func (s *Subscription) dropAll() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	some := len(s.parts) > 0
	for key := range s.parts {
		s.recreatedLocked(key.topic)
	}
	return some
}

// recreatedLocked removes all partitions of a topic that was recreated.
func (s *Subscription) recreatedLocked(name string) {
	for key := range s.parts {
		if key.topic == name {
			s.removePartitionLocked(key, 0, &RecreatedEvent{Topic: name})
		}
	}
}
