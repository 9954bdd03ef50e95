package admin

import (
	"math"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/protocol"
)

func recordStatusCalls() []api.Call {
	example := api.Example{Body: `{"all":true}`}
	return []api.Call{
		jsonCall(getRecordStatus, api.Call{Name: "getRecordStatus", Method: "GET", Keeps: apierror.KeepsMemory,
			Path: "/v1/topics/{topic}/record-status", Right: "describe",
			Summary: "Show the state of one record in each group",
			Params: []api.Param{
				{Name: "partition", Type: api.Integer, Doc: "The default is 0."},
				{Name: "offset", Type: api.Integer, Required: true, Doc: "The offset of the record."}},
			Example: api.Example{Path: "/v1/topics/orders/record-status?offset=0"}}),
		jsonBodyCall(changeRecords(protocol.RecordRetry), api.Call{Name: "retryRecords", Method: "POST",
			Keeps: apierror.KeepsChange, Path: groupPath + "/retry", Right: "manage",
			Summary: "Retry one record, or all retrying records, immediately", Example: example}),
		jsonBodyCall(changeRecords(protocol.RecordSetAside), api.Call{Name: "setRecordsAside", Method: "POST",
			Keeps: apierror.KeepsChange, Path: groupPath + "/set-aside", Right: "manage",
			Summary: "Mark one waiting record, or all retrying records, as dead", Example: example}),
	}
}

func getRecordStatus(r *api.Request) (none protocol.RecordStatus, _ error) {
	partition, err := r.Int("partition", 0, 0, math.MaxInt32)
	if err != nil {
		return none, err
	}

	offset, err := r.Int("offset", -1, 0, math.MaxInt)
	if err != nil {
		return none, err
	}
	if offset < 0 {
		return none, apierror.Invalid("the parameter offset is missing")
	}

	m := &protocol.RecordGet{Topic: r.PathValue("topic"), Partition: uint32(partition), Offset: int64(offset),
		After: protocol.AfterLinearizable}
	return ask(r, m, func(a *protocol.RecordStatus) protocol.RecordStatus { return *a })
}

type recordSelection struct {
	Topic     string  `json:"topic,omitempty"`
	Partition *uint32 `json:"partition,omitempty" doc:"By default 0."`
	Offset    *int64  `json:"offset,omitempty" doc:"Required with topic."`
	All       bool    `json:"all,omitempty" doc:"Apply to all failed records that are waiting for a retry."`
}

type changedRecords struct {
	Count uint64 `json:"count" doc:"Excludes records that a worker is processing."`
}

func changeRecords(op uint8) func(*api.Request, *recordSelection) (changedRecords, error) {
	return func(r *api.Request, body *recordSelection) (changedRecords, error) {
		if body.All == (body.Offset != nil) || body.All && body.Partition != nil {
			return changedRecords{}, apierror.Invalid("send either topic, partition and offset, or all")
		}

		m := &protocol.RecordChange{Group: r.PathValue("group"), Op: op, All: body.All, Topic: body.Topic}
		if body.Partition != nil {
			m.Partition = *body.Partition
		}
		if body.Offset != nil {
			m.Offset = *body.Offset
		}
		return ask(r, m, func(a *protocol.RecordsChanged) changedRecords { return changedRecords{a.Count} })
	}
}
