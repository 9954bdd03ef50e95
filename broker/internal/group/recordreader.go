package group

import (
	"context"
	"errors"
	"fmt"

	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// ErrCompacted means that compaction has removed a record, or that it has expired and was erased.
var ErrCompacted = errors.New("a later record with the same key has replaced the record, or it has expired")

// ReadCommitted is storage.Log.Read for what is committed in a view; see state.View.Committed. All records that leave
// a node come from it, unless a Kafka client asks for uncommitted ones. scanned counts the stored bytes that it read.
func ReadCommitted(view *state.View, log *storage.Log, id topic.PartitionID, from topic.Offset, most int,
	dst []byte) (out []byte, next topic.Offset, scanned int, err error) {
	if from >= view.Stable(id) && from < view.NextOffset(id) {
		return dst, from, 0, nil
	}
	p, _ := view.Partition(id)
	if from >= p.Low && from < p.ForgottenBelow && !log.HasMerged(p.ForgottenMerges) {
		if p.ForgottenMerges == state.MergesUndone {
			return dst, from, 0, fmt.Errorf("%w: a repair has brought back aborted records below offset %d, which cannot be "+
				"told from committed ones", storage.ErrCorrupt, p.ForgottenBelow)
		}
		log.Scheduler().Hurry()
		tick.Pause(context.Background(), RetryDelay) // no signal follows: callers see that there are records, and read again
		return dst, from, 0, nil
	}
	if out, next, _, err = log.Read(id, from, most, dst); err != nil {
		return dst, from, 0, err
	}
	scanned = len(out) - len(dst)
	if out, next, err = view.Committed(id, out, len(dst), next); err != nil {
		return dst, from, 0, fmt.Errorf("%w: %w", storage.ErrCorrupt, err)
	}
	if from < p.Low { // the view may have forgotten which of these records are aborted
		return dst, from, 0, storage.ErrTrimmed
	}
	return out, max(next, from), scanned, nil
}

// RecordReader reads single records. It keeps the batch of the last one, since the next one is often beside it.
type RecordReader struct {
	Log   *storage.Log
	View  *state.View
	buf   []byte
	batch batch.Batch // parsed from buf; Count 0 = none
}

// At finds a record: its batch and its bytes, as batch.Scan accepts them. Both are valid until the next call.
func (r *RecordReader) At(id topic.PartitionID, at topic.Offset) (*batch.Batch, []byte, error) {
	if b := &r.batch; b.Count == 0 || b.Partition != id || at < b.BaseOffset || at >= b.End() {
		if err := r.read(id, at); err != nil {
			return nil, nil, err
		}
	}
	var found []byte
	err := r.batch.Each(func(offset topic.Offset, _ *batch.Record, raw []byte) bool {
		if offset == at {
			found = raw
		}
		return offset < at
	})
	switch {
	case err != nil:
		return nil, nil, fmt.Errorf("%w: partition %d: %w", storage.ErrCorrupt, id, err)
	case found == nil:
		return nil, nil, ErrCompacted
	}
	return &r.batch, found, nil
}

func (r *RecordReader) read(id topic.PartitionID, at topic.Offset) error {
	r.batch.Count = 0
	buf, _, _, err := ReadCommitted(r.View, r.Log, id, at, 1, r.buf[:0])
	if r.buf = buf; err != nil {
		return err
	}
	if len(buf) == 0 {
		return fmt.Errorf("%w: record %d of partition %d is not there yet", storage.ErrRange, at, id)
	}
	_, err = batch.Parse(buf, &r.batch)
	return err
}
