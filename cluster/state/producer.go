package state

import (
	"container/heap"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// producerKey names a producer. The principal is part of it, so that nobody can
// disturb the sequence of another identity by guessing its id.
type producerKey struct {
	principal string
	id        [16]byte
}

// producer is what the machine remembers of one producer: a window for each partition
// that it wrote to.
type producer struct {
	key     producerKey
	owner   *principal
	usedMs  int64 // the log time of its last batch
	windows map[topic.PartitionID]*window
	links   [lruLists]link

	writtenMs int64 // the time under which owner.recent counts it; only for Kafka's producers
}

// principal is an identity that has producers, with their order of use.
type principal struct {
	name  string
	count int      // the number of its producers
	root  producer // the sentinel of the list of its producers

	recent recentCounts // nil unless the set is that of Kafka's producers
}

// window returns the producer's window on a partition, or nil. p may be nil (unknown).
func (p *producer) window(id topic.PartitionID) *window {
	if p == nil {
		return nil
	}
	return p.windows[id]
}

// producers is a set of remembered producers.
type producers struct {
	limits  Limits
	byKey   map[producerKey]*producer
	owners  map[string]*principal
	root    producer // the sentinel of the list of all producers
	counts  *shares  // the number of producers of each identity
	windows *shares  // the number of windows of each identity
	batches *shares  // the number of remembered batches of each identity

	kafka bool        // This is the set of Kafka's producers, in which only admitWindow evicts.
	byAge oldestFirst // its windows; empty in the other set

	generation uint64 // rises with each checkpoint; windows of older generations are shared with checkpoints
}

func newProducers(l Limits) *producers {
	ps := &producers{limits: l, byKey: map[producerKey]*producer{}, owners: map[string]*principal{},
		counts: newShares(), windows: newShares(), batches: newShares()}
	ps.root.makeRoot(ofAll)
	return ps
}

// recordBatch remembers an accepted batch in the window of p. Call it before the partition's next offset moves.
func (ps *producers) recordBatch(p *producer, part *partition, b *PublishBatch, nowMs int64) {
	ps.touch(p, nowMs)
	w := p.windows[part.id]
	switch {
	case w == nil:
		w = ps.addWindow(p, part)
	case w.generation != ps.generation: // A checkpoint may still be encoding this window.
		w = w.clone(ps.generation)
		p.windows[part.id] = w
		if ps.kafka {
			ps.byAge[w.ageIndex].window = w
		}
	}

	if ps.kafka {
		p.countWrite(w.writtenMs(), nowMs)
	}

	// If the window has just shrunk, the new batch takes a freed place, and no limit needs checking.
	before := len(w.batches)
	w.forgetAcked(b)
	grow := len(w.batches) < before || ps.kafka && before < kafkaBatchesInFlight || ps.roomForBatch(p.owner.name)
	w.push(sentBatch{offset: part.next, timeMs: nowMs, count: b.Info.Count}, grow)
	ps.batches.add(p.owner.name, len(w.batches)-before)
}

// roomForBatch reports whether a window of an identity may grow. If not, the window forgets its oldest batch early.
func (ps *producers) roomForBatch(owner string) bool {
	_, _, ok := ps.batches.allows(owner, 1, ps.limits.Batches, ps.limits.Batches)
	return ok
}

// add remembers a new producer. If its principal has too many, add evicts that principal's least recently used
// producer. If there are too many in total, victim chooses one.
func (ps *producers) add(key producerKey) *producer {
	if ps.kafka {
		return ps.link(key)
	}

	if o := ps.owners[key.principal]; o != nil && o.count >= ps.limits.PrincipalProducers {
		ps.forget(o.root.oldest(ofPrincipal))
	}
	for len(ps.byKey) >= ps.limits.Producers {
		ps.forget(ps.victim(ps.counts, key.principal))
	}
	return ps.link(key)
}

// victim chooses the producer to evict when the identity newcomer needs room. It is the least recently used producer of
// the identity that holds most. So an identity never loses a producer to one that holds more.
func (ps *producers) victim(held *shares, newcomer string) *producer {
	who, n := held.largest()
	switch {
	case held.of(newcomer) >= n:
		who = newcomer
	case n == 1: // All identities hold equally little, so age decides.
		return ps.root.oldest(ofAll)
	}
	return ps.owners[who].root.oldest(ofPrincipal)
}

// link creates a producer, and makes it the most recently used one. It checks no limit.
func (ps *producers) link(key producerKey) *producer {
	owner := ps.owners[key.principal]
	if owner == nil {
		owner = &principal{name: key.principal}
		owner.root.makeRoot(ofPrincipal)
		ps.owners[key.principal] = owner
		if ps.kafka {
			owner.recent = recentCounts{}
		}
	}
	if ps.kafka {
		owner.recent.add(0, 1)
	}

	p := &producer{key: key, owner: owner, windows: map[topic.PartitionID]*window{}}
	ps.byKey[key] = p
	owner.count++
	ps.counts.add(owner.name, 1)
	p.linkNewest(&ps.root, ofAll)
	p.linkNewest(&owner.root, ofPrincipal)
	return p
}

// addWindow gives p, the most recently used producer, a window on part. If there are too many windows, it evicts other
// producers. If p itself is the victim, p stays but loses its other windows.
func (ps *producers) addWindow(p *producer, part *partition) *window {
	for !ps.kafka && ps.windows.all >= ps.limits.Windows {
		victim := ps.victim(ps.windows, p.owner.name)
		if victim == p {
			ps.dropWindows(p)
			break
		}
		ps.forget(victim)
	}

	w := &window{generation: ps.generation}
	w.batches = w.inline[:0]
	ps.linkWindow(p, part, w)
	return w
}

// linkWindow makes w the window of p on part.
func (ps *producers) linkWindow(p *producer, part *partition, w *window) {
	p.windows[part.id] = w
	w.part = part
	w.index = len(part.producers)
	part.producers = append(part.producers, p)
	if ps.kafka {
		heap.Push(&ps.byAge, agedWindow{producer: p, window: w})
		p.owner.recent.add(0, 1)
		p.countWrite(0, w.writtenMs())
	}

	ps.windows.add(p.owner.name, 1)
	ps.batches.add(p.owner.name, len(w.batches))
}

// dropWindows forgets the windows of p.
func (ps *producers) dropWindows(p *producer) {
	for _, w := range p.windows {
		ps.dropWindow(p, w)
	}
}

func (ps *producers) dropWindow(p *producer, w *window) {
	part := w.part
	ps.windows.add(p.owner.name, -1)
	ps.batches.add(p.owner.name, -len(w.batches))
	if ps.kafka {
		heap.Remove(&ps.byAge, w.ageIndex)
		p.owner.recent.add(w.writtenMs(), -1)
	}

	// Remove p from the partition's list in constant time, by moving the last producer into its place.
	last := len(part.producers) - 1
	moved := part.producers[last]
	part.producers[w.index] = moved
	moved.windows[part.id].index = w.index
	part.producers[last] = nil
	part.producers = part.producers[:last]

	delete(p.windows, part.id)
}

// touch makes p the most recently used producer.
func (ps *producers) touch(p *producer, nowMs int64) {
	p.usedMs = nowMs
	if ps.root.newest(ofAll) == p {
		return
	}

	p.unlink(ofAll)
	p.unlink(ofPrincipal)
	p.linkNewest(&ps.root, ofAll)
	p.linkNewest(&p.owner.root, ofPrincipal)
}

// expire forgets the producers that were not used for ProducerTTL.
func (ps *producers) expire(nowMs int64) {
	limit := nowMs - ProducerTTL.Milliseconds()
	for p := ps.root.oldest(ofAll); p != &ps.root && p.usedMs <= limit; p = ps.root.oldest(ofAll) {
		ps.forget(p)
	}
}

// forget removes p.
func (ps *producers) forget(p *producer) {
	ps.dropWindows(p)
	ps.counts.add(p.owner.name, -1)
	if ps.kafka {
		p.owner.recent.add(p.writtenMs, -1)
	}

	p.unlink(ofAll)
	p.unlink(ofPrincipal)
	delete(ps.byKey, p.key)
	p.owner.count--
	if p.owner.count == 0 {
		delete(ps.owners, p.key.principal)
	}
}

// evictWindow drops a window. A Kafka producer goes with its last one, because nothing else would evict it.
func (ps *producers) evictWindow(p *producer, w *window) {
	ps.dropWindow(p, w)
	if ps.kafka && len(p.windows) == 0 {
		ps.forget(p)
	}
}

// dropWindowsOn removes the windows on a deleted partition.
func (pm *producerMachine) dropWindowsOn(part *partition) {
	for len(part.producers) > 0 {
		p := part.producers[0]
		pm.setOf(p.key.id).evictWindow(p, p.windows[part.id])
	}
}
