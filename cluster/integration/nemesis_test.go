package integration

import (
	"errors"
	"slices"
	"time"
)

// scenario is a kind of fault. round injects it once, for a while, and then ends it.
type scenario struct {
	name  string
	round func(s *historyRun)
}

var scenarios = []scenario{
	{"leader alone", func(s *historyRun) {
		s.alone(s.leading(), true)
		s.sleep(500, 12_000)
		s.alone(s.cut, false)
	}},
	{"bridge", func(s *historyRun) {
		a, b := s.two()
		s.hold(a, b, true)
		s.hold(b, a, true)
		s.sleep(500, 8000)
		s.hold(a, b, false)
		s.hold(b, a, false)
	}},
	{"asymmetric", func(s *historyRun) {
		leader, speaks := s.leading(), s.random.IntN(2) == 0
		s.oneWay(leader, speaks, true)
		s.sleep(500, 8000)
		s.oneWay(leader, speaks, false)
	}},
	{"ring", func(s *historyRun) {
		ids := s.shuffled()
		for i, id := range ids {
			s.hold(id, ids[(i+1)%3], true)
		}
		s.sleep(500, 8000)
		for i, id := range ids {
			s.hold(id, ids[(i+1)%3], false)
		}
	}},
	{"follower alone", func(s *historyRun) {
		leader, victim := s.leading(), s.shuffled()[0]
		for victim == leader {
			victim = s.shuffled()[0]
		}
		s.alone(victim, true)
		s.sleep(500, 12_000)
		s.alone(victim, false)
	}},
	{"all apart", func(s *historyRun) {
		for _, id := range s.IDs {
			s.oneWay(id, true, true)
		}
		s.sleep(500, 12_000)
		for _, id := range s.shuffled() { // one after the other comes back
			s.sleep(1, 1500)
			s.alone(id, false)
		}
	}},
	{"one way to a follower", func(s *historyRun) {
		leader, other := s.leading(), s.shuffled()[0]
		for other == leader {
			other = s.shuffled()[0]
		}
		s.hold(leader, other, true)
		s.sleep(500, 8000)
		s.hold(leader, other, false)
	}},
	{"majority moves", func(s *historyRun) {
		for _, id := range s.shuffled() { // the last leader is isolated with its unreplicated entries
			s.alone(id, true)
			s.sleep(500, 5000)
			s.alone(id, false)
		}
	}},
	{"leader after leader", func(s *historyRun) {
		for range 3 {
			leader := s.leading()
			s.alone(leader, true)
			s.sleep(2000, 5000)
			s.alone(leader, false)
		}
	}},
	{"flapping", func(s *historyRun) {
		victim := s.leading()
		for range 10 + s.random.IntN(30) {
			s.alone(victim, true)
			time.Sleep(100 * time.Millisecond)
			s.alone(victim, false)
			time.Sleep(100 * time.Millisecond)
		}
	}},
	{"restart", func(s *historyRun) {
		victim := s.shuffled()[0]
		s.Kill(victim)
		s.sleep(1, 4000)
		s.Start(victim)
	}},
	{"crash", func(s *historyRun) {
		victim := s.leading()
		s.alone(victim, true) // so it cannot transfer leadership
		s.Kill(victim)
		s.alone(victim, false)
		s.sleep(1, 4000)
		s.Start(victim)
	}},
	{"transfer", func(s *historyRun) {
		for range 1 + s.random.IntN(8) {
			raftOf(s.Nodes[s.leading()].Replica).LeadershipTransfer()
			s.sleep(1, 1500)
		}
	}},
	{"links", func(s *historyRun) {
		for range 1 + s.random.IntN(4) {
			links := linksOf(s.Nodes[s.shuffled()[0]].Replica)
			links.Suspend(errors.New("the test stops them"))
			s.sleep(1, 3000)
			links.Resume()
			s.sleep(1, 1000)
		}
	}},
}

// leading returns the leader, or any node if there is none.
func (r *historyRun) leading() string {
	for _, id := range r.IDs {
		if n := r.Nodes[id]; n != nil {
			if _, self := n.Replica.Leader(); self {
				r.cut = id
				return id
			}
		}
	}
	r.cut = r.shuffled()[0]
	return r.cut
}

func (r *historyRun) shuffled() []string {
	ids := slices.Clone(r.IDs)
	r.random.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
	return ids
}

func (r *historyRun) two() (string, string) {
	ids := r.shuffled()
	return ids[0], ids[1]
}

// hold blocks or unblocks traffic from one node to another.
func (r *historyRun) hold(from, to string, cut bool) {
	if cut {
		r.Peers.Hold(from, to)
	} else {
		r.Peers.Release(from, to)
	}
}

// oneWay blocks all traffic from a node, or all traffic to it.
func (r *historyRun) oneWay(id string, from, cut bool) {
	for _, other := range r.IDs {
		switch {
		case other == id:
		case from:
			r.hold(id, other, cut)
		default:
			r.hold(other, id, cut)
		}
	}
}

// alone cuts a node off from all others.
func (r *historyRun) alone(id string, cut bool) {
	r.oneWay(id, true, cut)
	r.oneWay(id, false, cut)
}
