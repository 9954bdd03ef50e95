package admin

import (
	"errors"
	"math"
	"math/rand/v2"
	"strconv"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/idempotency"
	"github.com/waxwing-mq/waxwing/protocol/recordjson"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

func scheduleCalls() []api.Call {
	pool := make(producerPool, producersKept)
	return []api.Call{
		jsonCall(pool.schedule, api.Call{Name: "scheduleRecord", Method: "POST",
			Keeps: apierror.KeepsRecords | apierror.KeepsAudit, Path: "/v1/topics/{topic}/scheduled",
			Right: "publish", Quota: "publish", Summary: "Schedule a record for later delivery",
			Body: api.JSON(recordjson.Fields{}),
			Params: []api.Param{{Name: "due", Required: true, Doc: "A delay such as 10m or 7d, or a time."},
				api.IdempotencyParam},
			Example: api.Example{Path: "/v1/topics/orders/scheduled?due=1h", Body: `{"body":"reminder"}`}}),
		jsonCall(listScheduled, api.Call{Name: "listScheduled", Method: "GET", Keeps: apierror.KeepsMemory,
			Path:  "/v1/scheduled",
			Right: api.Filtered, Summary: "List your scheduled records",
			Params: []api.Param{{Name: "all", Type: api.Boolean, Doc: "List the records of all publishers. Requires the " +
				"admin permission."},
				pageParam, limitParam}}),
		jsonCall(cancelScheduled, api.Call{Name: "cancelScheduled", Method: "DELETE", Keeps: apierror.KeepsChange,
			Path:  "/v1/scheduled/{id}",
			Right: api.Filtered, Summary: "Cancel a scheduled record; another publisher's record requires the admin permission",
			Params: []api.Param{{Name: "id", In: "path", Type: api.Integer, Required: true, Doc: "The record ID, as " +
				"returned by the list of scheduled records."}},
			Example: api.Example{Path: "/v1/scheduled/0"}}),
	}
}

// schedule has the record in the body published later. The parameter due is a time or a delay.
func (pool producerPool) schedule(r *api.Request) (*protocol.ScheduledRecord, error) {
	m := &protocol.Schedule{Topic: r.PathValue("topic")}
	if at, err := units.ParseTimestamp(r.Query("due")); err == nil {
		m.DueMs = max(at.UnixMilli(), 1) // 0 would mean that DelayMs applies
	} else if errors.Is(err, units.ErrNoZone) {
		return nil, apierror.Invalid("due: %v", err)
	} else if delay, err := units.ParseDuration(r.Query("due")); err == nil {
		m.DelayMs = uint64(delay.Milliseconds())
	} else {
		return nil, apierror.Invalid("due must be a delay such as 10m, or a time such as 2026-12-24T18:00:00Z")
	}

	line, err := readRecord(r)
	if err != nil {
		return nil, err
	}
	m.Records = batch.AppendRecord(nil, &line.Record)

	key, err := r.IdempotencyKey()
	if err != nil {
		return nil, err
	}
	if key != "" {
		m.Key = idempotency.ScheduleKey(key)
		m.Digest = idempotency.ScheduleDigest(m, line.PartitionIn(m.Topic), m.Records)
	}

	if err := choosePartition(r, m, line); err != nil {
		return nil, err
	}

	// Producer ids are reused, because the cluster remembers only a limited number of them.
	p := pool.get()
	defer pool.put(p)

	m.Producer, m.Epoch = p.id, p.epoch
	return ask(r, m, func(a *protocol.Scheduled) *protocol.ScheduledRecord {
		return &protocol.ScheduledRecord{ID: a.ID, Topic: m.Topic, Partition: m.Partition, Duplicate: a.Duplicate,
			Due: codec.TimeOf(a.DueMs).UTC()}
	})
}

// choosePartition resolves the topic and sets the partition in m: the one that the record names, else the one for its
// key, else any.
func choosePartition(r *api.Request, m *protocol.Schedule, line *recordjson.Line) error {
	resolved, err := mux.Call[*protocol.TopicsResolved](r.Context(), r.Session,
		&protocol.TopicResolve{Names: []string{m.Topic}, Create: true, After: protocol.AfterLinearizable})
	if err != nil {
		return err
	}

	t := resolved.Topics[0]
	m.Incarnation = t.Incarnation
	switch named := line.PartitionIn(m.Topic); {
	case named >= 0:
		m.Partition = uint32(min(named, math.MaxUint32))
	case line.Key != nil:
		m.Partition = topic.PartitionFor(line.Key, t.Partitions)
	case m.Key != [16]byte{}: // a repeat with the same idempotency key must report the same partition
		m.Partition = topic.PartitionFor(m.Key[:], t.Partitions)
	default:
		m.Partition = rand.N(t.Partitions)
	}

	return nil
}

func listScheduled(r *api.Request) (none page[protocol.ScheduledRecord], err error) {
	m := &protocol.ScheduleList{After: protocol.AfterLinearizable}
	if m.Max, err = readPage(r, &m.From); err != nil {
		return none, err
	}
	if m.All, err = r.Bool("all"); err != nil {
		return none, err
	}
	return ask(r, m, func(a *protocol.Schedules) page[protocol.ScheduledRecord] {
		return pageOf(r, a.Records, a.More, func(last *protocol.ScheduledRecord) any { return last.ID + 1 })
	})
}

func cancelScheduled(r *api.Request) (done, error) {
	id, err := strconv.ParseUint(r.PathValue("id"), 10, 64)
	if err != nil {
		return done{}, apierror.Invalid("%.64q is not the id of a scheduled record; GET /v1/scheduled lists them",
			r.PathValue("id"))
	}
	return change(r, &protocol.ScheduleCancel{ID: id})
}
