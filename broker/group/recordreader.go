package group

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/batch"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/topic"
)

// RecordReader reads single records. It keeps the batch of the last one, since the next one is often beside it.
type RecordReader struct {
	Log   *storage.Log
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
	records, left := batch.Records(r.batch.Records), r.batch.Records
	var record batch.Record
	for next := r.batch.BaseOffset; records.Next(&record); next++ {
		raw := left[:len(left)-len(records.Rest())]
		if left = records.Rest(); next == at {
			return &r.batch, raw, nil
		}
	}
	return nil, nil, fmt.Errorf("%w: record %d of partition %d is not in its batch: %w", storage.ErrCorrupt, at, id,
		records.Err())
}

func (r *RecordReader) read(id topic.PartitionID, at topic.Offset) error {
	r.batch.Count = 0
	buf, _, _, err := r.Log.Read(id, at, 1, r.buf[:0])
	if r.buf = buf; err != nil {
		return err
	}
	if len(buf) == 0 {
		return fmt.Errorf("%w: record %d of partition %d is not there yet", storage.ErrRange, at, id)
	}
	if _, err = batch.Parse(buf, &r.batch); err != nil {
		return err
	}
	return r.batch.Unpack()
}
