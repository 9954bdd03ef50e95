package retention

import (
	"context"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/segmentstate"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// ErasedJobs counts the records that a group had started and not finished, but that erasure has deleted because their
// time to live had ended.
type ErasedJobs struct {
	Total  uint64    // in all rounds that this process has led
	Last   uint64    // in the last such round that erased any
	LastAt time.Time // when that was
}

// ErasedJobs returns the counts by group. The caller must not change the map.
func (e *Eraser) ErasedJobs() map[topic.GroupID]ErasedJobs {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.erasedJobs
}

// reportJobs logs and counts the started jobs that a round is about to erase. The state does not record that loss, and
// a group would notice it only when the job is due, which can take a year.
func (e *Eraser) reportJobs(ctx context.Context, round *segmentstate.Erasure) {
	firstExpiryMs := e.Retention.Log.FirstExpiryMs()
	if e.reported == round.Index || firstExpiryMs == 0 || firstExpiryMs > round.AtMs {
		return
	}
	e.reported = round.Index

	started := e.startedJobs()
	view := e.Retention.View()
	counts := map[topic.GroupID]uint64{}
	examples := map[topic.GroupID]topic.Position{}
	for key, offsets := range started {
		expired := e.expiredAmong(ctx, key.partition, offsets, round.AtMs)
		if len(expired) > 0 {
			counts[key.group] += uint64(len(expired))
			examples[key.group] = topic.Position{Partition: key.partition, Offset: expired[0]}
		}
	}

	// The new map leaves out the groups that were removed.
	before := e.ErasedJobs()
	after := map[topic.GroupID]ErasedJobs{}
	for g := range view.Groups("") {
		if jobs, ok := before[g.ID]; ok {
			after[g.ID] = jobs
		}

		count := counts[g.ID]
		if count == 0 {
			continue
		}
		after[g.ID] = ErasedJobs{Total: before[g.ID].Total + count, Last: count, LastAt: time.Now()}

		example := examples[g.ID]
		p, _ := view.Partition(example.Partition)
		e.Retention.Logger.Warn("erasure deletes records that have started and are not finished, because their time to "+
			"live has ended; publish such records with a longer one", "consumer_group", g.Name, "jobs", count,
			"topic", p.Topic, "partition", p.Index, "offset", example.Offset)
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	e.erasedJobs = after
}

// RunningJobs returns, by group, the records that workers are running. The replicated state does not know them.
type RunningJobs func() map[topic.GroupID][]topic.Position

// SetRunningJobs tells the eraser where to find the running jobs. Any goroutine may call it.
func (e *Eraser) SetRunningJobs(running RunningJobs) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.runningJobs = running
}

// groupPartition is one partition as one group consumes it.
type groupPartition struct {
	group     topic.GroupID
	partition topic.PartitionID
}

// startedJobs returns the sorted offsets of the jobs that have started and are not finished.
func (e *Eraser) startedJobs() map[groupPartition][]topic.Offset {
	e.mu.Lock()
	runningJobs := e.runningJobs
	e.mu.Unlock()

	// The leases are read before the state, so that a job that fails in between is found in one of them.
	var running map[topic.GroupID][]topic.Position
	if runningJobs != nil {
		running = runningJobs()
	}
	view := e.Retention.View()

	started := map[groupPartition][]topic.Offset{}
	for id, records := range view.StartedRecords() {
		started[groupPartition{id, records.Partition}] = records.Offsets
	}
	for id, positions := range running {
		for _, p := range positions {
			if cursor, ok := view.Cursor(id, p.Partition); ok && !cursor.Settled(p.Offset) {
				key := groupPartition{id, p.Partition}
				started[key] = append(started[key], p.Offset)
			}
		}
	}

	for key, offsets := range started {
		slices.Sort(offsets)
		started[key] = slices.Compact(offsets)
	}
	return started
}

// expiredAmong returns those of some sorted offsets whose records are on this disk, and have expired at a log time.
// It passes over records that cannot be read, because the scrub reports those.
func (e *Eraser) expiredAmong(ctx context.Context, id topic.PartitionID, offsets []topic.Offset,
	atMs int64) (expired []topic.Offset) {
	var buffer []byte
	for len(offsets) > 0 && ctx.Err() == nil {
		// A limit of one byte asks for exactly one batch.
		stored, _, _, err := e.Retention.Log.Read(id, offsets[0], 1, buffer[:0])
		buffer = stored

		var b batch.Batch
		if err == nil {
			_, err = batch.Parse(stored, &b)
		}
		if err == nil && b.MinTTLMs > 0 {
			_ = b.Each(func(at topic.Offset, record *batch.Record, _ []byte) bool {
				if _, isWaiting := slices.BinarySearch(offsets, at); isWaiting && b.Expired(record, atMs) {
					expired = append(expired, at)
				}
				return true
			})
		}

		inBatch, _ := slices.BinarySearch(offsets, b.End())
		offsets = offsets[max(inBatch, 1):]
	}
	return expired
}
