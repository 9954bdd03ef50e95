package schedule

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/schedulestate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// smallRecordBytes is the size up to which records are read together. All those of one round take about 1 MiB, so they
// need no reservation.
const smallRecordBytes = 4 << 10

// reader reads the scheduled records of one round. A read from a segment has a high fixed cost, so small neighbours
// share one.
type reader struct {
	log       *tier.Log
	partition topic.PartitionID
	unread    map[topic.Offset]int    // the stored sizes of the small records
	ahead     map[topic.Offset][]byte // the batches that were read with an earlier one
}

func newReader(log *tier.Log, view *state.View, round []*schedulestate.Scheduled) *reader {
	r := &reader{log: log, partition: view.SchedulePartition(), unread: map[topic.Offset]int{},
		ahead: map[topic.Offset][]byte{}}
	for _, s := range round {
		if s.Bytes <= smallRecordBytes {
			r.unread[s.At] = s.StoredBytes()
		}
	}

	return r
}

// at returns the batch of a scheduled record.
func (r *reader) at(offset topic.Offset) (b batch.Batch, err error) {
	raw, ok := r.ahead[offset]
	if !ok {
		raw, err = r.read(offset)
		if err != nil {
			return b, err
		}
	}

	if _, err = batch.Parse(raw, &b); err == nil && b.BaseOffset != offset {
		err = fmt.Errorf("the read has returned record %d instead", b.BaseOffset)
	}
	return b, err
}

// read returns batches from an offset on, and keeps those that the round still needs.
func (r *reader) read(from topic.Offset) ([]byte, error) {
	bytes := 0
	for next := from; r.unread[next] > 0; next++ {
		bytes += r.unread[next]
	}

	raw, _, _, err := r.log.Read(nil, "", r.partition, from, max(bytes, 1), nil)
	if err != nil {
		return nil, err
	}

	for rest := raw; len(rest) > 0; {
		offset, _, size, err := batch.Peek(rest)
		if err != nil || r.unread[offset] == 0 {
			break
		}

		delete(r.unread, offset)
		r.ahead[offset] = rest[:size]
		rest = rest[size:]
	}

	return raw, nil
}
