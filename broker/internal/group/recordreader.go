package group

import (
	"errors"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// ErrCompacted means that compaction has removed a record, or that it has expired and was erased.
var ErrCompacted = errors.New("a later record with the same key has replaced the record, or it has expired")

// OneBatch is the size of a read that returns exactly one batch, because every read returns at least one.
const OneBatch = 1

// RecordReader reads single records. It keeps the last batch, because the next record is often in the same one.
type RecordReader struct {
	// Load appends the batch that contains an offset to buf. It appends nothing if the offset is not readable yet.
	Load func(id topic.PartitionID, at topic.Offset, buf []byte) ([]byte, error)

	buf   []byte
	batch batch.Batch // parsed from buf; its Count is 0 if there is none
	bytes int         // the unpacked size of all batches that were read

	// The records of batch and their offsets, so that many lookups walk through it only once.
	offsets []topic.Offset
	records [][]byte
}

// At finds a record: its batch and its bytes, as batch.Scan accepts them. Both are valid until the next call. The error
// may be a *tier.Pending.
func (r *RecordReader) At(id topic.PartitionID, at topic.Offset) (*batch.Batch, []byte, error) {
	if b := &r.batch; b.Count == 0 || b.Partition != id || at < b.BaseOffset || at >= b.End() {
		if err := r.read(id, at); err != nil {
			return nil, nil, err
		}
	}

	i, found := slices.BinarySearch(r.offsets, at)
	if !found {
		return nil, nil, ErrCompacted
	}

	return &r.batch, r.records[i], nil
}

// BytesRead returns the unpacked size of all batches that were read so far.
func (r *RecordReader) BytesRead() int { return r.bytes }

// read loads the batch that contains an offset, and indexes its records. After an error no batch is kept.
func (r *RecordReader) read(id topic.PartitionID, at topic.Offset) error {
	r.batch = batch.Batch{}
	r.offsets = nil
	r.records = nil

	buf, err := r.Load(id, at, r.buf[:0])
	if err != nil {
		r.buf = nil // The caller may now wait for the bucket, and has no memory reserved meanwhile.
		return err
	}

	r.buf = buf
	if len(buf) == 0 {
		return fmt.Errorf("%w: record %d of partition %d is not there yet", storage.ErrRange, at, id)
	}

	_, err = batch.Parse(buf, &r.batch)
	if err != nil {
		r.batch.Count = 0
		return err
	}
	r.bytes += batch.UnpackedLen(r.batch.Records)

	err = r.batch.Each(func(offset topic.Offset, _ *batch.Record, raw []byte) bool {
		r.offsets = append(r.offsets, offset)
		r.records = append(r.records, raw)
		return true
	})
	if err != nil {
		r.batch.Count = 0
		return fmt.Errorf("%w: partition %d: %w", storage.ErrCorrupt, id, err)
	}

	return nil
}
