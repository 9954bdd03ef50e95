package client

import "github.com/waxwing-mq/waxwing/protocol"

// Assignment is one partition of a subscription.
type Assignment struct {
	Topic       string
	Partition   uint32
	Incarnation uint64
	Next        int64 // next offset that the program will receive from the connection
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
		all = append(all, Assignment{p.topic, p.num, p.inc, p.received})
	}
	return all
}

// assign adopts the partitions of a SUBSCRIBED.
func (s *Subscription) assign(sess *session, as []protocol.Assignment) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.sess != sess {
		return
	}

	s.retry.reset()
	if s.running {
		s.reassignLocked(as)
		return
	}

	s.running = true
	for i := range as {
		a := &as[i]
		p := s.joinLocked(a.Topic, a.Partition, a.Incarnation, a.Start)
		if s.opts.StopAtEnd {
			p.stop = a.End
			if a.Start < a.End {
				s.unfinished++ // reading has not begun
			}
			p.finished = a.Start >= a.End
		}

		if s.start == protocol.StartOffset && s.value < a.Start {
			p.position = s.value
			p.received = s.value
			s.gapLocked(p, a.Start)
		}
	}

	closeOnce(s.opened)
}

// reassignLocked compares what the broker serves after a reconnect with what was
// subscribed before.
func (s *Subscription) reassignLocked(as []protocol.Assignment) {
	served := make(map[string]bool, len(as))
	for i := range as {
		a := &as[i]
		served[a.Topic] = true
		p := s.parts[partitionKey{a.Topic, a.Partition}]
		if p != nil && p.inc != a.Incarnation {
			s.recreatedLocked(a.Topic)
			p = nil
		}
		if p != nil {
			s.gapLocked(p, a.Start)
			continue
		}

		s.joinLocked(a.Topic, a.Partition, a.Incarnation, a.Start)
		s.pushLocked(delivery{event: &AssignedEvent{Topic: a.Topic, Partition: a.Partition}})
	}

	for key, p := range s.parts {
		if p.listed && !served[key.topic] {
			s.recreatedLocked(key.topic)
		}
	}

	if !s.handedOver {
		s.pushLocked(delivery{event: &ResumedEvent{}})
	}
}

// joinLocked adds a partition. A partition that is created after the subscription does not belong to what StopAtEnd
// waits for.
func (s *Subscription) joinLocked(name string, num uint32, inc uint64, start int64) *subPartition {
	p := &subPartition{topic: name, num: num, inc: inc, received: start, position: start, stop: noStop}
	if s.opts.StopAtEnd {
		p.stop, p.finished = 0, true
	}
	s.parts[partitionKey{name, num}] = p
	return p
}

// leaveLocked removes a partition of this incarnation (0 = any) and tells the reader. The program gets one event, with
// the topic's last partition.
func (s *Subscription) leaveLocked(key partitionKey, inc uint64, e Event) {
	p := s.parts[key]
	if p == nil || inc != 0 && p.inc != inc {
		return
	}

	delete(s.parts, key)
	for other := range s.parts {
		if other.topic == key.topic {
			e = nil
			break
		}
	}
	s.pushLocked(delivery{event: e, left: p})
}

// gapLocked moves a partition forward to offset to, and tells the reader.
func (s *Subscription) gapLocked(p *subPartition, to int64) {
	if to <= p.received {
		return
	}
	s.pushLocked(delivery{part: p, next: to,
		event: &GapEvent{Topic: p.topic, Partition: p.num, From: p.received, To: to}})
	p.received = to
}

// changeClusterLocked puts the cursors of one cluster away and takes out those of another. Offsets of one cluster mean
// nothing in another, even under the same incarnation: a restored cluster gives them to other records.
func (s *Subscription) changeClusterLocked(from, to string) {
	s.cursors[from] = s.assignmentsLocked()
	for key := range s.parts {
		s.recreatedLocked(key.topic)
	}
	for _, a := range s.cursors[to] {
		s.joinLocked(a.Topic, a.Partition, a.Incarnation, a.Next)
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
			s.leaveLocked(key, 0, &RecreatedEvent{Topic: name})
		}
	}
}
