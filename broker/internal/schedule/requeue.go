package schedule

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/schedulestate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	// slackBytes keeps a few waiting records from being copied for every finished one.
	slackBytes = 64 << 10

	// A round delays the records that become due meanwhile, so it is limited. It moves at least one record.
	roundRecordsMax = 256
	roundBytesMax   = 4 << 20
)

// requeuer copies waiting records to the end of the schedule's partition. The partition is trimmed only from the front,
// so a record that is due in a year would otherwise keep all later ones on disk, although they are finished.
//
// A record is stale once twice the bytes of all waiting records lie behind it. So finished records take no more space
// than the waiting ones, and each finished byte causes at most one byte of copies.
type requeuer struct {
	deliverer *Deliverer
	settled   scheduleShape // of the last schedule without stale records, which need not be searched again
}

// scheduleShape changes whenever a record can become stale.
type scheduleShape struct {
	next    topic.Offset
	waiting uint64 // bytes
}

// requeue moves some stale records, and reports whether it has moved any without a failure.
func (q *requeuer) requeue(ctx context.Context) (more bool) {
	node := q.deliverer.node
	view := node.Replica.View()
	list := q.stale(view)
	records := newReader(node.Store, view, list)

	var moving sync.WaitGroup
	defer moving.Wait()

	var failed atomic.Bool
	for _, r := range list {
		memory := q.deliverer.reservationFor(r)
		if !memory.Acquire(ctx) {
			return false
		}

		b, err := records.at(r.At)
		if err != nil {
			memory.Release()
			return false // Its delivery will report the error.
		}

		cmd := state.RequeueScheduled{ID: r.ID, PolicyVersion: b.PolicyVersion, SPKI: b.SPKI, Records: b.Records}
		cmd.Info.Flags = b.Flags
		moving.Add(1)
		node.Replica.Submit(node.Authority.Version(), state.Encode(&cmd), func(_ apply.Result, _ uint64, err error) {
			if err != nil {
				failed.Store(true)
			}
			memory.Release()
			moving.Done()
		})
	}

	moving.Wait()
	return len(list) > 0 && !failed.Load()
}

// stale returns the stale records for one round, the oldest first.
func (q *requeuer) stale(view *state.View) []*schedulestate.Scheduled {
	partition, _ := view.Partition(view.SchedulePartition())
	shape := scheduleShape{partition.Next, view.ScheduledBytes()}
	hasFinished := int(partition.Next-partition.Low) > view.ScheduleCount()
	if !hasFinished || shape == q.settled {
		return nil
	}

	end, err := q.deliverer.node.Store.Local.LowOffsetBySize(partition.ID, 2*shape.waiting+slackBytes)
	if err != nil {
		return nil // Storage reports corrupt segments itself.
	}

	list := view.ScheduledBelow(end, roundRecordsMax)
	if len(list) == 0 {
		q.settled = shape
	}

	bytes := 0
	for i, r := range list {
		bytes += r.Bytes
		if bytes >= roundBytesMax {
			return list[:i+1]
		}
	}
	return list
}
