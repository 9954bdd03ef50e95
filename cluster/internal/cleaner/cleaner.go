package cleaner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// Log is the part of storage.Log that a cleaner reads.
type Log interface {
	Read(id topic.PartitionID, from topic.Offset, maxBytes int, dst []byte) ([]byte, topic.Offset, uint32, error)
	LowOffsetByAge(id topic.PartitionID, beforeMs int64) (topic.Offset, error)
	// Sealed returns the sealed segments, oldest first, and whether they are all that the layout asks for.
	Sealed() (list []storage.Sealed, complete bool)
	SealedBytes(id topic.PartitionID) uint64
	HasMerged(merges uint64) bool
}

// Cleaner compacts topics. One goroutine at a time may use it.
type Cleaner struct {
	Log     Log
	View    func() *state.View
	NowMs   func() int64 // log time
	Propose func(ctx context.Context, cmd []byte) error
	// Merge rewrites the segment with a number, and returns when this node has done so.
	Merge   func(ctx context.Context, segment uint64, list plan.Removals, tombstones bool) error
	Yield   func() // called often during a pass; it may call Backlog and Overdue
	Unpaced bool   // all work is done at once, however little it gains
	KeysMax int    // limit for the keys of one pass; 0 means KeysMaxDefault

	HasManyAborted func() bool // as in state.Machine

	HasFullQuota func(topic.Name) bool // whether a storage quota refuses publishes to a topic

	partitions    map[topic.PartitionID]*partition
	passes        uint64
	reads, writes pace
	overdueMs     int64 // log time at which findOverdue checks again
	abortedMs     int64 // log time at which cleanAborted may rotate again
	backlog       backlog

	needs       groupstate.NeedsCache
	kept        map[queueExtent]keptJobs
	quotaWrites pace
	quotaMs     int64 // log time at which cleanQueues may rotate again
}

// Limits of memory.
const (
	KeysMaxDefault   = 800_000  // about 30 MiB
	windowRecordsMax = 16 << 20 // each record adds at most about a byte to the lists of obsolete records
	obsoleteBytesMax = 32 << 20 // if the lists are larger, segments are rewritten even for little gain
)

// Reset forgets what the cleaner has found. Call it when another node may have cleaned in the meantime.
func (c *Cleaner) Reset() { c.partitions, c.backlog = nil, backlog{} }

// Step makes the passes and merges that are due, and reports whether more are due at once. Partitions and segments that
// fail are reported, and do not stop the others. A pass reads a partition and lists its obsolete records; a merge
// rewrites a segment without them. After any error, more is false.
func (c *Cleaner) Step(ctx context.Context) (more bool, err error) {
	errOthers := errors.Join(c.cleanQueues(ctx), c.cleanAborted(ctx))
	parts := c.refresh()
	if len(parts) == 0 {
		return false, errOthers
	}

	segments, complete := c.Log.Sealed()
	errs := []error{errOthers, c.findOverdue(ctx, parts, segments)}

	// Passes stop when the lists of obsolete records take too much memory. The partitions that are left out come first in
	// the next step.
	listBytes := obsoleteBytes(parts...)
	for _, p := range parts {
		if listBytes > obsoleteBytesMax || ctx.Err() != nil {
			break
		}

		listBytes -= obsoleteBytes(p)
		err := c.passIfDue(ctx, p, segments, complete)

		// Retention may trim a partition during its pass, and the node may stop. Neither is a failure.
		if err != nil && !errors.Is(err, storage.ErrTrimmed) && !errors.Is(err, storage.ErrClosed) {
			errs = append(errs, fmt.Errorf("topic %s, partition %d: %w", p.Topic, p.Index, err))
		}

		listBytes += obsoleteBytes(p)
		more = more || p.windowFull
	}

	parts = c.refresh() // topics may have changed during the passes
	errs = append(errs, c.rewrite(ctx, parts))
	errs = append(errs, c.markClean(ctx, parts))
	err = errors.Join(errs...)

	c.backlog = backlog{} // the estimate is outdated
	return more && err == nil && obsoleteBytes(parts...) <= obsoleteBytesMax, cmp.Or(ctx.Err(), err)
}

// Refresh makes Backlog count the topics that were created since the last Step.
func (c *Cleaner) Refresh() { c.refresh() }

// refresh returns the partitions of compacted topics. The one with the oldest pass is the first.
func (c *Cleaner) refresh() []*partition {
	view := c.View()
	known := c.partitions
	c.partitions = map[topic.PartitionID]*partition{}
	view.Topics("", func(t *topicstate.Topic) bool {
		if !t.Spec.Compact {
			return true
		}

		for _, id := range t.Partitions {
			p := known[id]
			now, _ := view.Partition(id)
			if p == nil || p.spec != t.Spec { // findings under other settings may be wrong now
				p = &partition{spec: t.Spec, keysFrom: now.CleanBelow}
			}
			p.update(now)
			c.partitions[id] = p
		}

		return true
	})

	return slices.SortedFunc(maps.Values(c.partitions), func(a, b *partition) int {
		return cmp.Or(cmp.Compare(a.lastPass, b.lastPass), cmp.Compare(a.ID, b.ID))
	})
}

// markClean advances the clean offset of partitions, which starts the ageing of the tombstones below it. A partition
// has only one such time, so it waits until the tombstones below its previous clean offset have been found.
func (c *Cleaner) markClean(ctx context.Context, parts []*partition) error {
	var positions []topic.Position
	for _, p := range parts {
		if below := p.cleanBelow(); !p.hasTombstonesToFind() && below > max(p.CleanBelow, p.Low) {
			positions = append(positions, topic.Position{Partition: p.ID, Offset: below})
		}
	}
	return c.proposeCleanOffsets(ctx, positions...)
}

func (c *Cleaner) proposeCleanOffsets(ctx context.Context, positions ...topic.Position) error {
	for some := range slices.Chunk(positions, state.MarkCleanMax) {
		if err := c.Propose(ctx, state.Encode(&state.MarkClean{Below: some})); err != nil {
			return err
		}
	}
	return nil
}
