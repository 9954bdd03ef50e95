package assignor

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// assignUniform leaves each partition with its owner, and gives the others to the members with the lowest load. A
// member's load is its number of partitions. Then it moves partitions until none has a subscriber whose load is lower
// than the owner's by two or more. If all members have the same topics, it moves as few as possible.
func assignUniform(members []Member, topics []*subscribedTopic) [][]topic.PartitionID {
	pools := newPools(topics, len(members))

	// A partition that two members claim counts as unowned, so that the order of the members does not matter.
	claims := map[topic.PartitionID][]int{}
	for i, m := range members {
		for _, id := range m.Owned {
			claims[id] = append(claims[id], i)
		}
	}

	for _, p := range pools {
		p.keepOwned(claims)
	}
	for _, p := range pools {
		p.placeUnowned()
	}

	// A move in one pool can unbalance another. The loop ends, because each move lowers the sum of the squared loads.
	for {
		moves := 0
		for _, p := range pools {
			moves += p.balance()
		}
		if moves == 0 {
			break
		}
	}

	target := make([][]topic.PartitionID, len(members))
	for _, p := range pools {
		for _, s := range p.shares {
			for _, part := range s.partitions {
				target[s.member] = append(target[s.member], part.id)
			}
		}
	}

	return target
}

// pool has the topics with the same subscribers. Any of its partitions can go to any of them. Most groups have one.
type pool struct {
	topics  []*subscribedTopic
	shares  []*share // one for each subscriber
	unowned []partition
	loads   []int // by member, over all pools; all pools have the same slice
}

// share is what one member has of a pool.
type share struct {
	member     int
	partitions []partition // The last one is given away first.
}

type partition struct {
	id     topic.PartitionID
	number int // in its topic
}

// newPools groups topics by their subscribers. Pools with few subscribers come first, because they have less choice.
func newPools(topics []*subscribedTopic, members int) []*pool {
	var pools []*pool
	loads := make([]int, members)
	bySubscribers := map[string]*pool{}

	for _, t := range topics {
		var key []byte
		for _, member := range t.subscribers {
			key = binary.AppendUvarint(key, uint64(member))
		}

		p := bySubscribers[string(key)]
		if p == nil {
			p = &pool{loads: loads}
			for _, member := range t.subscribers {
				p.shares = append(p.shares, &share{member: member})
			}
			bySubscribers[string(key)] = p
			pools = append(pools, p)
		}
		p.topics = append(p.topics, t)
	}

	slices.SortStableFunc(pools, func(a, b *pool) int { return cmp.Compare(len(a.shares), len(b.shares)) })
	return pools
}

// keepOwned leaves each partition with its owner if that is still a subscriber, and lists the others as unowned.
func (p *pool) keepOwned(claims map[topic.PartitionID][]int) {
	byMember := make(map[int]*share, len(p.shares))
	for _, s := range p.shares {
		byMember[s.member] = s
	}

	for _, t := range p.topics {
		for number, id := range t.Partitions {
			owners := claims[id]
			if len(owners) == 1 && byMember[owners[0]] != nil {
				p.give(byMember[owners[0]], partition{id, number})
			} else {
				p.unowned = append(p.unowned, partition{id, number})
			}
		}
	}

	// One topic may be much busier than another. In this order a member gives away a part of each, not a whole topic.
	for _, s := range p.shares {
		slices.SortStableFunc(s.partitions, func(a, b partition) int { return cmp.Compare(a.number, b.number) })
	}
}

func (p *pool) placeUnowned() {
	p.sortByLoad()
	for _, part := range p.unowned {
		p.give(p.leastLoaded(), part)
	}
}

// balance moves partitions from the highest loads to the lowest, and returns the number of moves.
func (p *pool) balance() (moves int) {
	p.sortByLoad()

	for last := len(p.shares) - 1; p.load(p.shares[last]) >= p.load(p.shares[0])+2; {
		from := p.shares[last]
		if len(from.partitions) == 0 {
			last-- // This member's load is all in other pools.
			continue
		}

		// The shares stay sorted if it is the first of equal loads that shrinks.
		first := p.firstWithLoad(p.load(from))
		p.shares[first], p.shares[last] = from, p.shares[first]

		part := p.take(from)
		p.give(p.leastLoaded(), part)
		moves++
	}

	return moves
}

func (p *pool) load(s *share) int { return p.loads[s.member] }

func (p *pool) give(to *share, part partition) {
	to.partitions = append(to.partitions, part)
	p.loads[to.member]++
}

func (p *pool) take(from *share) partition {
	last := len(from.partitions) - 1
	part := from.partitions[last]
	from.partitions = from.partitions[:last]
	p.loads[from.member]--

	return part
}

func (p *pool) sortByLoad() {
	slices.SortFunc(p.shares, func(a, b *share) int { return cmp.Compare(p.load(a), p.load(b)) })
}

// leastLoaded returns the last of the sorted shares with the lowest load. They stay sorted if it gets one partition.
func (p *pool) leastLoaded() *share {
	lowest := p.load(p.shares[0])
	return p.shares[p.firstWithLoad(lowest+1)-1]
}

// firstWithLoad returns the position of the first of the sorted shares with at least this load.
func (p *pool) firstWithLoad(load int) int {
	i, _ := slices.BinarySearchFunc(p.shares, load, func(s *share, load int) int { return cmp.Compare(p.load(s), load) })
	return i
}
