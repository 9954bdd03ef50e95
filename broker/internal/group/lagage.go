package group

import (
	"sync"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// ageReads is the most batches that one scrape reads for the age of lag.
const ageReads = 256

// backlog is the first record of a partition that a group has not settled.
type backlog struct {
	partition topic.PartitionID
	offset    topic.Offset
}

// appendTimes finds out when records were appended. It remembers the answers of the last call, so a group that is stuck
// costs no further reads. Many goroutines may use it.
type appendTimes struct {
	mu   sync.Mutex
	last map[backlog]int64 // Guarded by mu. Never changed, only replaced.
}

// fill sets the values of times, in log time. It leaves 0 for records that cannot be read, and for those beyond
// ageReads. Maps have no order, so later calls get to these. The caller must not change times afterwards.
func (a *appendTimes) fill(store *storage.Log, times map[backlog]int64) {
	a.mu.Lock()
	last := a.last
	a.mu.Unlock()
	var buf []byte
	reads := 0
	for at := range times {
		if times[at] = last[at]; times[at] != 0 || reads == ageReads {
			continue
		}
		reads++
		times[at] = AppendTime(store, at.partition, at.offset, &buf)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.last = times
}

// AppendTime returns the log time at which a record was appended, in Unix ms; 0 if it cannot be read. It reuses buf.
func AppendTime(store *storage.Log, id topic.PartitionID, offset topic.Offset, buf *[]byte) int64 {
	var err error
	var b batch.Batch
	if *buf, _, _, err = store.Read(id, offset, 1, (*buf)[:0]); err == nil {
		_, err = batch.Parse(*buf, &b)
	}
	if err != nil {
		return 0
	}
	return b.TimeMs
}
