package topicrestore

import (
	"context"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// limitStepBytes is the unit to which a raised limit is rounded up.
const limitStepBytes = 64 << 10

// partitionSize is the bytes of a partition before the removal, and after the restore. Each batch gains an origin, so a
// topic with many small batches grows by a third or more.
type partitionSize struct{ before, after uint64 }

// fitLimits sees to it that max_bytes and the storage quota have room for all records. It reads the whole source for
// that, unless there is no such limit.
func (r *restore) fitLimits(ctx context.Context, plan *protocol.ImportPlanned) error {
	if r.spec.MaxBytes == 0 && plan.QuotaBytes == 0 {
		return nil
	}

	sizes, unwritten, err := r.measure(ctx)
	if err != nil {
		return err
	}

	if needed := plan.QuotaUsed + unwritten; plan.QuotaBytes > 0 && unwritten > 0 && needed > plan.QuotaBytes {
		return fmt.Errorf("%w: the records need %v, because restored batches are larger, and the storage quota of %s has "+
			"%v of %v in use; raise it in the policy to at least %v", client.ErrLimit, units.Bytes(unwritten), r.name,
			units.Bytes(plan.QuotaUsed), units.Bytes(plan.QuotaBytes), asSetting(roundUp(needed)))
	}

	r.fitMaxBytes(sizes, plan)
	return nil
}

// measure returns the sizes of all partitions, and how many bytes the import still lacks.
func (r *restore) measure(ctx context.Context) (sizes []partitionSize, unwritten uint64, _ error) {
	sizes = make([]partitionSize, len(r.source.Partitions))
	importer := r.client.Welcome().Identity
	var offsets uint64
	var t transcoder

	err := r.source.Read(ctx, nil, func(partition uint32, b *batch.Batch) error {
		sizes[partition].before += uint64(len(b.Raw))
		if err := t.transcode(b); err != nil {
			return err
		}

		convert := batch.Import{From: topic.Name(r.Topic), To: topic.Name(r.name), Partition: partition}
		stored := uint64(convert.StoredSize(b, importer))

		sizes[partition].after += stored
		if b.End() > topic.Offset(r.begun.Next[partition]) {
			unwritten += stored
		}

		offsets += uint64(b.Count)
		r.Progress("measuring the records", offsets, r.result.Offsets)
		return nil
	})

	return sizes, unwritten, err
}

// fitMaxBytes raises max_bytes so that each partition keeps the room that it had, unless the operator has set it.
// Otherwise the next publishes would delete restored records. Programs and files may declare the setting, so it stays
// if no partition loses more than a tenth of its room.
func (r *restore) fitMaxBytes(sizes []partitionSize, plan *protocol.ImportPlanned) {
	limit := r.spec.MaxBytes

	isGiven := slices.Contains(r.Changed, "max_bytes")

	var largest, wanted uint64
	keepsRoom := true
	for _, size := range sizes {
		room := limit - min(limit, size.before)
		largest = max(largest, size.after)
		wanted = max(wanted, roundUp(size.after+room))
		keepsRoom = keepsRoom && size.after <= size.before+room/10
	}

	switch {
	case limit == 0:
	case largest <= limit && (keepsRoom || isGiven):
		r.sizeWarning = fmt.Sprintf("restored records take more space than the originals: a partition uses up to %v of its "+
			"max_bytes of %v; change that with --max-bytes", units.Bytes(largest), units.Bytes(limit))
	case isGiven && keepsJobs(plan):
		r.sizeWarning = fmt.Sprintf("the queue refuses publishes while a partition has %v of unfinished records; for more "+
			"room, use --max-bytes %v", units.Bytes(limit), asSetting(roundUp(largest)))
	case isGiven:
		r.sizeWarning = fmt.Sprintf("max_bytes immediately deletes the oldest records beyond %v in a partition; "+
			"to keep all, use --max-bytes %v", units.Bytes(limit), asSetting(roundUp(largest)))
	default:
		r.spec.MaxBytes = wanted
		r.sizeWarning = fmt.Sprintf("max_bytes rises from %v to %v, because restored batches are larger; programs and "+
			"files that declare the topic need that value until these records are gone", units.Bytes(limit),
			asSetting(wanted))
	}
}

// asSetting formats a result of roundUp exactly, as flags and files accept it.
func asSetting(bytes uint64) string { return fmt.Sprintf("%dKiB", bytes>>10) }

func roundUp(bytes uint64) uint64 { return (bytes/limitStepBytes + 1) * limitStepBytes }
