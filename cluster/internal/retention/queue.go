package retention

import (
	"errors"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/backlog"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

const (
	// jobExactBytes is how many bytes of a range are read for max_bytes. The rest is counted by whole stored values.
	jobExactBytes = 256 << 10

	// jobRoundBytes limits the reads of one partition in one round, except for jobs that are new since the last round.
	jobRoundBytes = 16 << 20
)

// jobCounts applies max_records and max_bytes to the jobs that queues still need, in one round of retention
// (docs/internals/groups.md). It keeps only the counts that this round has asked for. Otherwise a count could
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
	needs                *groupstate.Needs
	stored               topic.OffsetRange
	maxRecords, maxBytes uint64

	// Below this, an offset may have no job, so only a read tells how many there are. It is 0 without maxRecords.
	removedBelow topic.Offset
}

// jobPiece is the size of the jobs in a part of a needed range. It is a lower bound unless the jobs were read.
type jobPiece struct {
	topic.OffsetRange
	records, bytes uint64
	wasRead        bool
}

// lowOffset returns the first offset that the limits keep. It reads only jobs that the last round has not counted.
func (c *jobCounts) lowOffset(key jobKey, reader *backlog.Reader, question jobQuestion) (topic.Offset, error) {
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
func (c *jobCount) measure(reader *backlog.Reader, last *jobCount) (err error) {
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
			case reader.BytesRead < jobRoundBytes || unknown.From >= newFrom:
				piece, err = readJobs(reader, unknown)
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

// readJobs returns the size of the first jobs in a range, as far as one read reaches.
func readJobs(reader *backlog.Reader, r topic.OffsetRange) (jobPiece, error) {
	piece, err := reader.Measure(r)
	return jobPiece{OffsetRange: piece.OffsetRange, records: piece.Records, bytes: piece.Bytes, wasRead: true}, err
}

// estimate returns a lower bound for the size of the jobs in a range, without reading them.
func (c *jobCount) estimate(reader *backlog.Reader, r topic.OffsetRange) (piece jobPiece, err error) {
	piece.OffsetRange = r
	piece.records = uint64(max(r.End-max(r.From, c.removedBelow), 0))
	if c.maxBytes > 0 {
		piece.bytes, _, err = reader.Log.CountBack(reader.Partition, r.From, r.End, math.MaxUint64)
	}
	return piece, err
}

// lowOffset counts from the newest jobs backwards until they fill a limit.
func (c *jobCount) lowOffset(reader *backlog.Reader) (low topic.Offset, err error) {
	recordsLeft, bytesLeft := c.maxRecords, c.maxBytes
	for _, p := range slices.Backward(c.pieces) {
		fillsRecords := c.maxRecords > 0 && p.records >= recordsLeft
		fillsBytes := c.maxBytes > 0 && p.bytes >= bytesLeft

		// Offsets without a job may be among the deleted ones. Then more jobs stay, and a later round goes on.
		if fillsRecords {
			low = p.From + topic.Offset(p.records-recordsLeft)
		}
		if fillsBytes {
			_, at, err := reader.Log.CountBack(reader.Partition, p.From, p.End, bytesLeft)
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
