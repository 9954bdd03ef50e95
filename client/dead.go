package client

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/waxwing-mq/waxwing/client/internal/rpc"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// DeadRecord is a record that the group does not get any more, because it was delivered too often or a member rejected
// it. It is parked in its topic, or copied to the group's dead-letter topic.
type DeadRecord struct {
	protocol.DeadRecord
	Record // only PeekDeadRecords sets it

	// GroupID tells the group from earlier and later ones of the same name.
	GroupID uint64 `json:"-"`
}

// ErrHidden ends a list of dead records that is incomplete, because the caller may not consume all topics of the group,
// or its dead-letter topic.
var ErrHidden = errors.New("there may be more in topics that you may not consume")

// DeadRecords iterates over the dead records of a group, without keys, headers and bodies. An error ends the iteration.
// If the list is incomplete, ErrHidden comes after the last record.
func (g *Groups) DeadRecords(ctx context.Context, name string) iter.Seq2[*DeadRecord, error] {
	return g.dead(ctx, name, false)
}

// PeekDeadRecords is DeadRecords with keys, headers and bodies.
func (g *Groups) PeekDeadRecords(ctx context.Context, name string) iter.Seq2[*DeadRecord, error] {
	return g.dead(ctx, name, true)
}

// dead iterates over the dead records of a group, and loads them a page at a time.
func (g *Groups) dead(ctx context.Context, name string, bodies bool) iter.Seq2[*DeadRecord, error] {
	return func(yield func(*DeadRecord, error) bool) {
		m := &protocol.DeadList{Group: name, Bodies: bodies}
		hidden := false
		for more := true; more; {
			m.After = g.c.after(g.local)
			page, err := rpc.Call[*protocol.DeadRecords](ctx, caller{g.c}, "list dead records of group", name, rpc.Again, m)
			if err != nil {
				yield(nil, err)
				return
			}

			for i := range page.Records {
				r, err := deadRecord(&page.Records[i], page.GroupID, bodies)
				if !yield(r, err) || err != nil {
					return
				}
			}

			hidden = hidden || page.Hidden
			more = page.More
			m.ID = page.ID
			m.Offset = page.Offset
		}

		// This error comes last, so that the caller still gets all records that it may see.
		if hidden {
			yield(nil, fmt.Errorf("dead records of group %q: %w", name, ErrHidden))
		}
	}
}

func deadRecord(m *protocol.DeadRecord, groupID uint64, body bool) (*DeadRecord, error) {
	r := &DeadRecord{DeadRecord: *m, GroupID: groupID}
	if !body || m.Published.IsZero() { // compaction leaves only the position of a record
		return r, nil
	}
	var record batch.Record
	if records := batch.Records(m.Encoded); !records.Next(&record) {
		return nil, fmt.Errorf("dead record %d of %q: %w", m.Offset, m.Topic, errors.Join(ErrCorrupt, records.Err()))
	}
	r.Record = Record(record)
	return r, nil
}

// Replay delivers dead records again, to this group only, and returns how many. It skips records that are gone or were
// replayed before. Attempts are counted from 1 again.
func (g *Groups) Replay(ctx context.Context, name string, records ...*DeadRecord) (uint64, error) {
	return g.settleDead(ctx, "replay dead records of group", name, protocol.DeadReplay, records)
}

// Purge forgets dead records permanently and returns how many. A dead letter is deleted from its topic when the group
// has settled everything before it, and every group that consumes that topic has settled it.
func (g *Groups) Purge(ctx context.Context, name string, records ...*DeadRecord) (uint64, error) {
	return g.settleDead(ctx, "purge dead records of group", name, protocol.DeadPurge, records)
}

// CheckPurge returns the error that Purge would return now, such as for a missing permission or a protected topic. It
// changes nothing.
func (g *Groups) CheckPurge(ctx context.Context, name string, records ...*DeadRecord) error {
	_, err := g.settleDead(ctx, "check purge of dead records of group", name, protocol.DeadCheckPurge, records)
	return err
}

// PreviewPurge is CheckPurge for the first 1,000 records, and also says what Purge would delete and what would stay
// readable. The lines are for people, and their words may change. Brokers before 0.4.0 send none.
func (g *Groups) PreviewPurge(ctx context.Context, name string, records ...*DeadRecord) (lines []string, _ error) {
	m := &protocol.DeadSettle{Group: name, Op: protocol.DeadCheckPurge}
	for _, r := range records[:min(len(records), deadItemsMax)] {
		m.Items = append(m.Items, r.Item)
	}
	if len(m.Items) == 0 {
		return nil, nil
	}

	const op = "purge dead records of group"
	response, err := rpc.Value(rpc.Call[*protocol.DeadRecords](ctx, caller{g.c}, op, name, rpc.Again, m))
	return response.Lines, err
}

// deadItemsMax is the most records that one DEAD_SETTLE can name.
const deadItemsMax = 1_000

func (g *Groups) settleDead(ctx context.Context, op, name string, what uint8,
	records []*DeadRecord) (count uint64, err error) {
	for part := range slices.Chunk(records, deadItemsMax) {
		m := &protocol.DeadSettle{Group: name, Op: what}
		for _, r := range part {
			m.Items = append(m.Items, r.Item)
		}
		answer, err := rpc.Call[*protocol.DeadRecords](ctx, caller{g.c}, op, name, rpc.Again, m)
		if err != nil {
			return count, err
		}
		count += answer.Count
	}
	return count, nil
}
