package retention

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

const (
	jobReadBytes = 64 << 10 // of one read

	// jobExactBytes is how many bytes of a range are read for max_bytes. The rest is counted by whole stored values.
	jobExactBytes = 256 << 10

	// jobRoundBytes limits the reads of one partition in one round, except for jobs that are new since the last round.
	jobRoundBytes = 16 << 20
)

// jobCounts applies max_records and max_bytes to the jobs that queues still need, in one round of retention
// (docs/internals/retention.md). It keeps only the counts that this round has asked for. Otherwise a count could
// outlast jobs that were finished and removed meanwhile.
type jobCounts struct {
	last, next map[jobKey]*jobCount
}

// jobKey names a count. A partition can have two: one for its needs, and one for the certain ones.
type jobKey struct {
	id        topic.PartitionID
	isCertain bool
}

// jobCount is the size of the needed jobs in one partition, and what the limits make of it. It never changes once it
// is in jobCounts.
type jobCount struct {
	jobQuestion
	pieces     []jobPiece // the needed ranges, in order
	isComplete bool       // no read was left for a later round
	low        topic.Offset
}

// jobQuestion is all that a count depends on.
type jobQuestion struct {
	needs                *state.Needs
	stored               state.OffsetRange
	maxRecords, maxBytes uint64

	// Below this, an offset may have no job, so only a read tells how many there are. It is 0 without maxRecords.
	removedBelow topic.Offset
}

// jobPiece is the size of the jobs in a part of a needed range. It is a lower bound unless the jobs were read.
type jobPiece struct {
	state.OffsetRange
	records, bytes uint64
	wasRead        bool
}

// lowOffset returns the first offset that the limits keep. It reads only jobs that the last round has not counted.
func (c *jobCounts) lowOffset(key jobKey, reader *jobReader, question jobQuestion) (topic.Offset, error) {
	last := c.last[key]
	if last == nil {
		last = &jobCount{jobQuestion: jobQuestion{stored: question.stored}}
	}

	c.next[key] = last
	if last.isComplete && last.jobQuestion == question {
		return last.low, nil
	}

	count := &jobCount{jobQuestion: question, isComplete: true}
	err := count.measure(reader, last)
	if err == nil {
		count.low, err = count.lowOffset(reader)
	}
	if errors.Is(err, storage.ErrTrimmed) { // The view is out of date, and the next round has a newer one.
		return 0, nil
	}
	if err != nil {
		return 0, err
	}

	c.next[key] = count
	return count.low, nil
}

// measure divides the needed ranges into pieces of known size.
func (c *jobCount) measure(reader *jobReader, last *jobCount) (err error) {
	known := slices.DeleteFunc(slices.Clone(last.pieces), func(p jobPiece) bool {
		return !p.wasRead || p.From < c.stored.From || c.needs.Count(p.From, p.End) < p.End-p.From
	})

	// Newer jobs are always read, or a fast publisher could outrun the count.
	newFrom := last.stored.End

	for r := range c.needs.Within(c.stored) {
		bytes := uint64(0)
		for rest := r; !rest.IsEmpty(); {
			unknown := rest
			if len(known) > 0 {
				unknown.End = min(unknown.End, known[0].From)
			}

			var piece jobPiece
			switch {
			case unknown.IsEmpty():
				piece = known[0]
				known = known[1:]
			case unknown.From >= c.removedBelow && (c.maxBytes == 0 || bytes >= jobExactBytes):
				piece, err = c.estimate(reader, unknown)
			case reader.readBytes < jobRoundBytes || unknown.From >= newFrom:
				piece, err = reader.measure(unknown)
			default:
				c.isComplete = false
				unknown.End = min(unknown.End, newFrom)
				piece = jobPiece{OffsetRange: unknown}

				// There may be very many ranges, so only the last one is estimated. It has the backlog.
				if r.End == c.stored.End {
					piece, err = c.estimate(reader, unknown)
				}
			}
			if err != nil {
				return err
			}

			c.pieces = append(c.pieces, piece)
			bytes += piece.bytes
			rest.From = piece.End
		}
	}

	return nil
}

// estimate returns a lower bound for the size of the jobs in a range, without reading them.
func (c *jobCount) estimate(reader *jobReader, r state.OffsetRange) (piece jobPiece, err error) {
	piece.OffsetRange = r
	piece.records = uint64(max(r.End-max(r.From, c.removedBelow), 0))
	if c.maxBytes > 0 {
		piece.bytes, _, err = reader.log.CountBack(reader.id, r.From, r.End, math.MaxUint64)
	}
	return piece, err
}

// lowOffset counts from the newest jobs backwards until they fill a limit.
func (c *jobCount) lowOffset(reader *jobReader) (low topic.Offset, err error) {
	recordsLeft, bytesLeft := c.maxRecords, c.maxBytes
	for _, p := range slices.Backward(c.pieces) {
		fillsRecords := c.maxRecords > 0 && p.records >= recordsLeft
		fillsBytes := c.maxBytes > 0 && p.bytes >= bytesLeft

		// Offsets without a job may be among the deleted ones. Then more jobs stay, and a later round goes on.
		if fillsRecords {
			low = p.From + topic.Offset(p.records-recordsLeft)
		}
		if fillsBytes {
			_, at, err := reader.log.CountBack(reader.id, p.From, p.End, bytesLeft)
			return max(low, at), err
		}
		if fillsRecords {
			return low, nil
		}

		recordsLeft -= min(p.records, recordsLeft)
		bytesLeft -= min(p.bytes, bytesLeft)
	}

	return 0, nil
}

// jobReader measures ranges of one partition, in ascending order. It reads a batch only once, however many ranges lie
// in it.
type jobReader struct {
	log       *storage.Log
	view      *state.View
	id        topic.PartitionID
	readBytes int

	buf  []byte
	jobs []storedJob  // those of the last read that are not counted yet
	next topic.Offset // the offset after the last read
}

type storedJob struct {
	at    topic.Offset
	bytes uint64
}

// measure returns the size of the first jobs in a range, as far as one read reaches.
func (j *jobReader) measure(r state.OffsetRange) (jobPiece, error) {
	if r.From >= j.next {
		if err := j.read(r.From); err != nil {
			return jobPiece{}, err
		}
	}

	piece := jobPiece{OffsetRange: state.OffsetRange{From: r.From, End: min(j.next, r.End)}, wasRead: true}
	for ; len(j.jobs) > 0 && j.jobs[0].at < piece.End; j.jobs = j.jobs[1:] {
		if job := j.jobs[0]; job.at >= piece.From {
			piece.records++
			piece.bytes += job.bytes
		}
	}

	return piece, nil
}

// read lists the jobs of some batches. Each gets its share of the stored bytes, which may be compressed.
func (j *jobReader) read(from topic.Offset) (err error) {
	j.buf, j.next, _, err = j.log.Read(j.id, from, jobReadBytes, j.buf[:0])
	if err != nil {
		return err
	}
	if j.next <= from { // The state has these records, but the log gets them a moment later.
		return storage.ErrTrimmed
	}

	j.jobs = j.jobs[:0]
	j.readBytes += len(j.buf)

	var b batch.Batch
	for rest := j.buf; len(rest) > 0; {
		if rest, err = batch.Parse(rest, &b); err != nil {
			return fmt.Errorf("offset %d: %w: %w", from, storage.ErrCorrupt, err)
		}
		if b.Len() == 0 || j.view.Aborted(&b.Meta) {
			continue
		}

		stored := uint64(len(b.Raw))
		if batch.IsCompressed(b.Records) {
			if err := b.Unpack(); err != nil {
				return fmt.Errorf("offset %d: %w", b.BaseOffset, err)
			}
			j.readBytes += len(b.Records)
		}

		err = b.Each(func(at topic.Offset, _ *batch.Record, raw []byte) bool {
			j.jobs = append(j.jobs, storedJob{at, stored * uint64(len(raw)) / uint64(len(b.Records))})
			return true
		})
		if err != nil {
			return fmt.Errorf("offset %d: %w", b.BaseOffset, err)
		}
	}

	return nil
}
