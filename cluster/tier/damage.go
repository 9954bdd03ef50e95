package tier

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/bucket"
)

// The values of Damage.Problem. In a message, each follows the name of the object.
const (
	problemMissing     = "is missing"
	problemShort       = "is too short"
	problemDamaged     = "is damaged"
	problemUnreachable = "is needed to find them, but is missing or damaged"
)

// Damage is a range of records that cannot be read because of an object. As an error it wraps storage.ErrCorrupt.
type Damage struct {
	Partition topic.PartitionID
	topic.OffsetRange
	Object  string
	Problem string
}

func (d *Damage) Error() string {
	return fmt.Sprintf("the offsets %d-%d cannot be read: %s %s", d.From, d.End-1, d.Object, d.Problem)
}

func (d *Damage) Unwrap() error { return storage.ErrCorrupt }

// asDamage turns the error of a read into a *Damage, unless the bucket itself has failed.
func asDamage(p *topicstate.Partition, e *entry, err error) error {
	if !errors.Is(err, storage.ErrCorrupt) {
		return err
	}

	d := &Damage{Partition: p.ID, OffsetRange: e.offsets(), Object: Name(p.ID, e.part.TierObject)}
	switch {
	case errors.Is(err, bucket.ErrNotFound):
		d.Problem = problemMissing
	case errors.Is(err, errTooShort):
		d.Problem = problemShort
	case errors.Is(err, errUnreachable):
		d.Problem = problemUnreachable
	default:
		d.Problem = problemDamaged
	}

	return d
}

// unresolved returns the parts of the damage that are neither deleted nor given up.
func (d *Damage) unresolved(p *topicstate.Partition) (parts []Damage) {
	end := min(d.End, p.Local())

	for at := max(d.From, p.Low); at < end; {
		lost := p.Tier.NextLost(at)
		if at < lost.From {
			part := *d
			part.OffsetRange = topic.OffsetRange{From: at, End: min(end, lost.From)}
			parts = append(parts, part)
		}
		at = lost.End
	}

	return parts
}

// isWanted reports whether a block that is not deleted has records that were not given up.
func isWanted(p *topicstate.Partition, e *entry) bool {
	from := max(e.base, p.Low)
	lost := p.Tier.NextLost(from)

	return from < lost.From || lost.End < e.next
}

// countWanted returns how many blocks come before the first one that was given up.
func countWanted(p *topicstate.Partition, blocks []entry) int {
	n := slices.IndexFunc(blocks, func(e entry) bool { return !isWanted(p, &e) })
	if n < 0 {
		return len(blocks)
	}

	return n
}

// appendLost appends batches without records, as compaction leaves them, for offsets that were given up.
func appendLost(dst []byte, p *topicstate.Partition, lost topic.OffsetRange) []byte {
	for at := lost.From; at < lost.End; {
		next := min(lost.End, at+math.MaxInt32)
		removed := batch.RunBuilder{Base: at}
		removed.Add(at, next)

		dst = batch.Append(dst, &batch.Meta{Partition: p.ID, BaseOffset: at, Count: uint32(next - at),
			TimeMs: p.Tier.FirstMs, Removed: removed.Runs()}, nil)
		at = next
	}

	return dst
}
