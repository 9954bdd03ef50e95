package backlog

import (
	"fmt"
	"math"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// readBytes is the size of one read.
const readBytes = 64 << 10

// Size is an amount of jobs. Bytes are stored bytes, after compression.
type Size struct {
	Records, Bytes uint64
}

func (s Size) plus(other Size) Size  { return Size{s.Records + other.Records, s.Bytes + other.Bytes} }
func (s Size) minus(other Size) Size { return Size{s.Records - other.Records, s.Bytes - other.Bytes} }

// Piece is the size of the jobs in a range of offsets.
type Piece struct {
	topic.OffsetRange
	Size

	expiresMs int64 // the log time from which a counted job may have expired
}

// Reader measures ranges of one partition, in ascending order. It reads a batch only once, however many ranges are in
// it. It is for use by one goroutine.
type Reader struct {
	Log       *storage.Log
	View      *state.View
	Partition topic.PartitionID

	// BytesRead counts the stored and the unpacked bytes of all reads.
	BytesRead int

	// If redelivered is set, jobs that have expired at nowMs do not count, unless it is true of them.
	redelivered func(topic.Offset) bool
	nowMs       int64

	buf  []byte
	jobs []storedJob  // those of the last read that are not counted yet
	next topic.Offset // the offset after the last read
}

type storedJob struct {
	at        topic.Offset
	bytes     uint64
	expiresMs int64
}

// Measure returns the size of the first jobs in a range, as far as one read reaches. Records of aborted transactions
// are no jobs. The error wraps storage.ErrTrimmed if the view and the log do not agree at the moment.
func (j *Reader) Measure(r topic.OffsetRange) (Piece, error) {
	if r.From >= j.next {
		if err := j.read(r.From); err != nil {
			return Piece{}, err
		}
	}

	piece := Piece{From: r.From, End: min(j.next, r.End), expiresMs: math.MaxInt64}
	for ; len(j.jobs) > 0 && j.jobs[0].at < piece.End; j.jobs = j.jobs[1:] {
		if job := j.jobs[0]; job.at >= piece.From {
			piece.Records++
			piece.Bytes += job.bytes
			piece.expiresMs = min(piece.expiresMs, job.expiresMs)
		}
	}

	return piece, nil
}

// read lists the jobs of some batches.
func (j *Reader) read(from topic.Offset) error {
	buf, next, _, err := j.Log.Read(j.Partition, from, readBytes, j.buf[:0])
	if err != nil {
		return err
	}
	if next <= from { // The state has these records, but the log gets them a moment later.
		return storage.ErrTrimmed
	}

	j.buf = buf
	j.jobs = j.jobs[:0]
	j.BytesRead += len(buf)

	var b batch.Batch
	for rest := buf; len(rest) > 0; {
		if rest, err = batch.Parse(rest, &b); err != nil {
			return fmt.Errorf("offset %d: %w: %w", from, storage.ErrCorrupt, err)
		}
		if err := j.list(&b); err != nil {
			return fmt.Errorf("offset %d: %w", b.BaseOffset, err)
		}
	}

	j.next = next
	return nil
}

// list adds the jobs of a batch. Each gets its share of the stored bytes, which may be compressed.
func (j *Reader) list(b *batch.Batch) error {
	if b.Len() == 0 || j.View.Aborted(&b.Meta) {
		return nil
	}

	stored := uint64(len(b.Raw))
	if batch.IsCompressed(b.Records) {
		if err := b.Unpack(); err != nil {
			return err
		}
		j.BytesRead += len(b.Records)
	}

	return b.Each(func(at topic.Offset, record *batch.Record, raw []byte) bool {
		job := storedJob{at, stored * uint64(len(raw)) / uint64(len(b.Records)), math.MaxInt64}
		if record.TTL > 0 && j.redelivered != nil && !j.redelivered(at) {
			if b.Expired(record, j.nowMs) {
				return true
			}
			job.expiresMs = b.TimeMs + record.TTL.Milliseconds()
		}

		j.jobs = append(j.jobs, job)
		return true
	})
}
