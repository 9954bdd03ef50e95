package client

import (
	"context"
	"iter"
	"strconv"
	"time"

	"github.com/waxwing-mq/waxwing/client/internal/rpc"
	"github.com/waxwing-mq/waxwing/protocol"
)

// When is the time of a scheduled record: Delay or DueAt.
type When struct {
	at    time.Time
	delay time.Duration
}

// Delay makes a record due d after the broker has received it.
func Delay(d time.Duration) When { return When{delay: d} }

// DueAt makes a record due at t, by the leader's clock. A time in the past means at once.
func DueAt(t time.Time) When { return When{at: t} }

// Scheduled is a scheduled record.
//
// For its fields, see [protocol.ScheduledRecord].
type Scheduled = protocol.ScheduledRecord

// Schedule publishes a record later, within a year. The broker checks the permission to publish now and again when the
// record is due; if the publisher has lost it, the record is postponed. The result has only ID, Topic, Partition,
// Due and Duplicate.
//
// Errors are those of Publish. Retries of the client never schedule a record twice. To repeat the call itself, see
// IdempotencyKey.
func (c *Client) Schedule(ctx context.Context, topicName string, r Record, at When,
	opts ...PublishOption) (Scheduled, error) {
	m := protocol.Schedule{Topic: topicName}
	if at.at.IsZero() {
		m.DelayMs = uint64(max(at.delay.Milliseconds(), 0))
	} else {
		m.DueMs = max(at.at.UnixMilli(), 1) // 0 would mean that DelayMs applies
	}

	if o := optionsOf(opts); o.expects {
		return Scheduled{Topic: topicName}, &RejectedError{Op: "publish", Resource: topicName, Code: protocol.CodeInvalid,
			Text: "a scheduled record cannot expect an offset; nothing was sent"}
	}

	futures, err := c.producer.publishAtomic(ctx, []AtomicRecord{{topicName, r, opts}}, &m)
	if err != nil {
		return Scheduled{Topic: topicName}, err
	}

	// session.onFrame has put the record's ID in the place of the offset, and its due time in that of the append time.
	done, _ := futures[0].outcome()
	return Scheduled{ID: uint64(done.Offset), Topic: topicName, Partition: done.Partition, Due: done.Time,
		Duplicate: done.Duplicate}, nil
}

// SchedulesOptions are the options of Client.Schedules.
type SchedulesOptions struct {
	All bool // list the records of all publishers, which needs the permission "admin"
}

// Schedules iterates over the scheduled records of the caller. It loads one page at a time. An error ends the
// iteration.
func (c *Client) Schedules(ctx context.Context, o SchedulesOptions) iter.Seq2[Scheduled, error] {
	return rpc.Pages(func(from *uint64) ([]Scheduled, bool, error) {
		page, err := rpc.Call[*protocol.Schedules](ctx, caller{c}, "list scheduled records", "", rpc.Again,
			&protocol.ScheduleList{From: *from, All: o.All, After: c.after(false)})
		if err != nil || len(page.Records) == 0 {
			return nil, false, err
		}
		*from = page.Records[len(page.Records)-1].ID + 1
		return page.Records, page.More, nil
	})
}

// CancelScheduled removes a scheduled record. If it was published or canceled before, the error is ErrNotFound.
// Records of other publishers need the permission "admin".
func (c *Client) CancelScheduled(ctx context.Context, id uint64) error {
	return rpc.Change(ctx, caller{c}, "cancel scheduled record", strconv.FormatUint(id, 10), rpc.Once,
		&protocol.ScheduleCancel{ID: id})
}
