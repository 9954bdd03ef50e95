package client

import (
	"context"

	"github.com/waxwing-mq/waxwing/client/internal/rpc"
	"github.com/waxwing-mq/waxwing/protocol"
)

// RecordPosition names one record.
type RecordPosition struct {
	Topic     string
	Partition uint32
	Offset    int64
}

// RecordStatus lists what each group has done with a record.
//
// For its fields, see [protocol.RecordStatus].
type RecordStatus = protocol.RecordStatus

// RecordStatus returns the state of a record in up to 100 groups that consume its topic: those that the caller may
// describe. It needs any permission on the topic. The error wraps [ErrNotFound] if the offset has never existed.
func (g *Groups) RecordStatus(ctx context.Context, at RecordPosition) (*RecordStatus, error) {
	m := &protocol.RecordGet{Topic: at.Topic, Partition: at.Partition, Offset: at.Offset, After: g.c.after(g.local)}
	return rpc.Call[*protocol.RecordStatus](ctx, caller{g.c}, "get the status of a record of", at.Topic, rpc.Again, m)
}

// Retry ends the delay of a record that has failed or was postponed, without using up an attempt. It needs the
// permission manage on the group. The error wraps [ErrConflict] if the record is running, settled or has no delay.
func (g *Groups) Retry(ctx context.Context, name string, at RecordPosition) error {
	_, err := g.changeRecords(ctx, name, protocol.RecordRetry, &at)
	return err
}

// RetryAll is [Groups.Retry] for all records that have failed and are not running. It returns their number.
func (g *Groups) RetryAll(ctx context.Context, name string) (uint64, error) {
	return g.changeRecords(ctx, name, protocol.RecordRetry, nil)
}

// SetAside makes a waiting or retrying record dead, from where [Groups.Replay] can bring it back. It needs the
// permission manage on the group. The error wraps [ErrConflict] if the record is running or settled.
func (g *Groups) SetAside(ctx context.Context, name string, at RecordPosition) error {
	_, err := g.changeRecords(ctx, name, protocol.RecordSetAside, &at)
	return err
}

// SetAsideAll is [Groups.SetAside] for all records that have failed and are not running. It returns their number.
func (g *Groups) SetAsideAll(ctx context.Context, name string) (uint64, error) {
	return g.changeRecords(ctx, name, protocol.RecordSetAside, nil)
}

// changeRecords changes one record, or all retries if at is nil. A repeat could meet records that have failed since.
func (g *Groups) changeRecords(ctx context.Context, name string, op uint8, at *RecordPosition) (uint64, error) {
	m := &protocol.RecordChange{Group: name, Op: op, All: at == nil}
	if at != nil {
		m.Topic, m.Partition, m.Offset = at.Topic, at.Partition, at.Offset
	}

	response, err := rpc.Call[*protocol.RecordsChanged](ctx, caller{g.c}, "change records of group", name, rpc.Once, m)
	if err != nil {
		return 0, err
	}
	return response.Count, nil
}
