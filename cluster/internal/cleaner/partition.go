package cleaner

import (
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// partition is what the cleaner knows about a partition.
type partition struct {
	topicstate.Partition
	spec protocol.TopicSpec

	keysFrom       topic.Offset // where the next window of keys begins
	tombstonesFrom topic.Offset // where the next window of tombstones begins
	overdueBelow   topic.Offset // the records below it are older than the topic's CompactWithin
	windowFull     bool         // the last window ended early
	failed         bool         // the last pass ended with an error
	replaceRatio   float64      // bytes that the last window made obsolete, divided by its size
	lastPass       uint64
	obsolete       []*obsolete // by offset
}

// obsolete lists records of one segment that wait for a merge.
type obsolete struct {
	plan.Removal
	cause
	segment uint64 // a number of the segment, which stays valid when segments are merged
	bytes   uint64 // what the merge frees
	merged  bool
}

// cause says why and since when records are obsolete.
type cause struct {
	pass       uint64       // the first pass that found some of the records
	window     topic.Offset // lower bound for the offsets of the records that replace them
	tombstones bool         // some of them are expired tombstones
}

// and combines two causes. It keeps the lowest window, which holds back the offset below which the keys are clean.
func (c cause) and(o cause) cause {
	return cause{min(c.pass, o.pass), min(c.window, o.window), c.tombstones || o.tombstones}
}

// update adopts the current offsets, and forgets records that are gone.
func (p *partition) update(now topicstate.Partition) {
	p.Partition = now
	p.keysFrom = max(p.keysFrom, p.Low)
	p.tombstonesFrom = max(p.tombstonesFrom, p.Low)
	p.obsolete = slices.DeleteFunc(p.obsolete, func(o *obsolete) bool { return o.merged || o.End <= p.Low })
}

// tombstonesEnd returns the offset below which old tombstones go. The last record of a partition stays until a later
// one exists, as in Kafka: programs that load a table wait for its offset.
func (p *partition) tombstonesEnd() topic.Offset { return min(p.CleanBelow, p.Next-1) }

func (p *partition) hasTombstonesToFind() bool { return p.tombstonesFrom < p.tombstonesEnd() }

// cleanBelow returns the offset below which each key has at most one record.
func (p *partition) cleanBelow() topic.Offset {
	below := p.keysFrom
	for _, o := range p.obsolete {
		if !o.merged {
			below = min(below, o.window)
		}
	}
	return below
}

// freed returns the size of the obsolete records.
func (p *partition) freed() (bytes float64) {
	for _, o := range p.obsolete {
		bytes += float64(o.bytes)
	}
	return bytes
}

// obsoleteBytes returns the size of the lists that wait for a merge.
func obsoleteBytes(parts ...*partition) (n int) {
	for _, p := range parts {
		for _, o := range p.obsolete {
			if !o.merged {
				n += o.Size()
			}
		}
	}
	return n
}
