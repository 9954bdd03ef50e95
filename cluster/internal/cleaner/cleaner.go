package cleaner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/state"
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
	KeysMax int    // of one pass; 0 = KeysMaxDefault

	HasManyAborted func() bool // as in state.Machine

	partitions    map[topic.PartitionID]*partition
	kept          map[queueExtent]topic.Offset // how many of its records the last merge has left
	passes        uint64
	reads, writes pace
	overdueMs     int64 // when findOverdue looks again
	abortedMs     int64 // when cleanAborted may end a segment again
	backlog       backlog
}

// Limits of memory.
const (
	KeysMaxDefault   = 800_000  // about 30 MiB
	windowRecordsMax = 16 << 20 // each adds about a byte to the list of obsolete records, at most
	obsoleteBytesMax = 32 << 20 // of these lists; beyond it, segments are rewritten although they gain little
)

// Reset forgets what the cleaner has found. Call it when another node may have cleaned in the meantime.
func (c *Cleaner) Reset() { c.partitions, c.backlog = nil, backlog{} }

// Step makes the passes and merges that are due, and reports whether more are due at once. Partitions and segments that
// fail are reported, and do not stop the others.
func (c *Cleaner) Step(ctx context.Context) (more bool, err error) {
	errOthers := errors.Join(c.cleanQueues(ctx), c.cleanAborted(ctx))
	parts := c.refresh()
	if len(parts) == 0 {
		return false, errOthers
	}

	segments, complete := c.Log.Sealed()
	errs := []error{errOthers, c.findOverdue(ctx, parts, segments)}
	held := obsoleteBytes(parts...)
	for _, p := range parts {
		if held > obsoleteBytesMax || ctx.Err() != nil {
			break
		}

		held -= obsoleteBytes(p)
		err := c.passIfDue(ctx, p, segments, complete)
		if err != nil && !errors.Is(err, storage.ErrTrimmed) && !errors.Is(err, storage.ErrClosed) {
			errs = append(errs, fmt.Errorf("topic %s, partition %d: %w", p.Topic, p.Index, err))
		}

		held += obsoleteBytes(p)
		more = more || p.windowFull
	}

	parts = c.refresh() // passes take time
	err = errors.Join(append(errs, c.rewrite(ctx, parts), c.markClean(ctx, parts))...)
	c.backlog = backlog{}
	return more && err == nil && obsoleteBytes(parts...) <= obsoleteBytesMax, cmp.Or(ctx.Err(), err)
}

// Refresh makes Backlog count the topics that were created since the last Step.
func (c *Cleaner) Refresh() { c.refresh() }

// refresh returns the partitions of compacted topics. The one with the oldest pass is the first.
func (c *Cleaner) refresh() []*partition {
	view := c.View()
	known := c.partitions
	c.partitions = map[topic.PartitionID]*partition{}
	view.Topics("", func(t *state.Topic) bool {
		if !t.Spec.Compact {
			return true
		}

		for _, id := range t.Partitions {
			p := known[id]
			now, _ := view.Partition(id)
			if p == nil || p.spec != t.Spec {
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

// markClean starts the age of more tombstones, in partitions whose previous ones have been found.
func (c *Cleaner) markClean(ctx context.Context, parts []*partition) error {
	var marks []state.Position
	for _, p := range parts {
		if below := p.cleanBelow(); !p.hasTombstonesToFind() && below > max(p.CleanBelow, p.Low) {
			marks = append(marks, state.Position{Partition: p.ID, Offset: below})
		}
	}
	return c.mark(ctx, marks...)
}

func (c *Cleaner) mark(ctx context.Context, marks ...state.Position) error {
	for some := range slices.Chunk(marks, state.MarkCleanMax) {
		if err := c.Propose(ctx, state.Encode(&state.MarkClean{Below: some})); err != nil {
			return err
		}
	}
	return nil
}
