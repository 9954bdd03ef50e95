package producerstate

import (
	"container/heap"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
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
	limits      apply.Limits
	byKey       map[producerKey]*producer
	owners      map[string]*principal
	root        producer                          // the sentinel of the list of all producers
	byPartition map[topic.PartitionID][]*producer // the producers with a window there, in no order

	counts  *apply.Counter // the number of producers of each identity
	windows *apply.Counter // the number of windows of each identity
	batches *apply.Counter // the number of remembered batches of each identity

	kafka bool        // This is the set of Kafka's producers, in which only admitWindow evicts.
	byAge oldestFirst // its windows; empty in the other set

	generation uint64 // rises with each checkpoint; windows of older generations are shared with checkpoints
}

func newProducers(l apply.Limits) *producers {
	ps := &producers{limits: l, byKey: map[producerKey]*producer{}, owners: map[string]*principal{},
		byPartition: map[topic.PartitionID][]*producer{}, counts: apply.NewCounter(), windows: apply.NewCounter(),
		batches: apply.NewCounter()}
	ps.root.makeRoot(ofAll)
	return ps
}

// recordBatch remembers an accepted batch in the window of p. Call it before the partition's next offset moves.
func (ps *producers) recordBatch(p *producer, part *topicstate.LivePartition, b *PublishBatch, nowMs int64) {
	ps.touch(p, nowMs)
	w := p.windows[part.ID()]
	switch {
	case w == nil:
		w = ps.addWindow(p, part)
	case w.generation != ps.generation: // A checkpoint may still be encoding this window.
		w = w.clone(ps.generation)
		p.windows[part.ID()] = w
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
	w.push(sentBatch{offset: part.Next(), timeMs: nowMs, count: b.Info.Count}, grow)
	ps.batches.Add(p.owner.name, len(w.batches)-before)
}

// roomForBatch reports whether a window of an identity may grow. If not, the window forgets its oldest batch early.
func (ps *producers) roomForBatch(owner string) bool {
	_, _, ok := ps.batches.Allows(owner, 1, ps.limits.Batches, ps.limits.Batches)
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
func (ps *producers) victim(held *apply.Counter, newcomer string) *producer {
	who, n := held.Largest()
	switch {
	case held.Of(newcomer) >= n:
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
	ps.counts.Add(owner.name, 1)
	p.linkNewest(&ps.root, ofAll)
	p.linkNewest(&owner.root, ofPrincipal)
	return p
}

// addWindow gives p, the most recently used producer, a window on part. If there are too many windows, it evicts other
// producers. If p itself is the victim, p stays but loses its other windows.
func (ps *producers) addWindow(p *producer, part *topicstate.LivePartition) *window {
	for !ps.kafka && ps.windows.Total() >= ps.limits.Windows {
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
func (ps *producers) linkWindow(p *producer, part *topicstate.LivePartition, w *window) {
	p.windows[part.ID()] = w
	w.part = part
	w.index = len(ps.byPartition[part.ID()])
	ps.byPartition[part.ID()] = append(ps.byPartition[part.ID()], p)
	if ps.kafka {
		heap.Push(&ps.byAge, agedWindow{producer: p, window: w})
		p.owner.recent.add(0, 1)
		p.countWrite(0, w.writtenMs())
	}

	ps.windows.Add(p.owner.name, 1)
	ps.batches.Add(p.owner.name, len(w.batches))
}

// dropWindows forgets the windows of p.
func (ps *producers) dropWindows(p *producer) {
	for _, w := range p.windows {
		ps.dropWindow(p, w)
	}
}

func (ps *producers) dropWindow(p *producer, w *window) {
	part := w.part
	ps.windows.Add(p.owner.name, -1)
	ps.batches.Add(p.owner.name, -len(w.batches))
	if ps.kafka {
		heap.Remove(&ps.byAge, w.ageIndex)
		p.owner.recent.add(w.writtenMs(), -1)
	}

	// Remove p from the partition's list in constant time, by moving the last producer into its place.
	list := ps.byPartition[part.ID()]
	last := len(list) - 1
	moved := list[last]
	list[w.index] = moved
	moved.windows[part.ID()].index = w.index
	list[last] = nil
	ps.byPartition[part.ID()] = list[:last]
	if last == 0 {
		delete(ps.byPartition, part.ID())
	}

	delete(p.windows, part.ID())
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
	ps.counts.Add(p.owner.name, -1)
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

// WindowBatches is how many batches per producer and partition are remembered to recognise repeats. A producer may have
// at most that many unacknowledged.
const WindowBatches = 64

// ProducerTTL is the log time after which an unused producer is forgotten.
const ProducerTTL = 24 * time.Hour

// postpone moves the last use of every producer forward.
func (ps *producers) postpone(byMs int64) {
	for p := ps.root.oldest(ofAll); p != &ps.root; p = p.links[ofAll].newer {
		p.usedMs += byMs
	}
}
