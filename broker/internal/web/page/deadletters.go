package page

import (
	"cmp"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// deadRequestsMax limits the requests for one list. A dead-letter topic may be full of other groups' records, so a
// request may find few records or none.
const deadRequestsMax = 16

type deadList struct {
	Rows   []deadRow
	Next   string // the position at which the list continues; "" at its end
	Hidden bool   // the caller may not consume all topics of the group
}

type deadRow struct {
	protocol.DeadRecord
	At string // its position in the list
}

// listDead returns up to m.Max dead records from a position on. The empty position is the start. After deadRequestsMax
// requests it returns the records found so far, with the position at which to continue.
func listDead(req *pageRequest, m protocol.DeadList, position string) (*deadList, error) {
	at, err := parsePosition(cmp.Or(position, "0.0"), 2)
	if err != nil {
		return nil, err
	}

	m.ID = uint64(at[0])
	m.Offset = at[1]
	l := &deadList{}
	for i := 0; i < deadRequestsMax && m.Max > 0; i++ {
		answer, err := call[*protocol.DeadRecords](req, new(m))
		if err != nil {
			return nil, err
		}

		for _, r := range answer.Records {
			l.Rows = append(l.Rows, newDeadRow(r))
		}

		l.Hidden = l.Hidden || answer.Hidden
		if !answer.More {
			return l, nil
		}

		m.ID = answer.ID
		m.Offset = answer.Offset
		m.Max -= uint32(len(answer.Records))
	}

	l.Next = formatPosition(int64(m.ID), m.Offset)
	return l, nil
}

// newDeadRow adds the position: a dead letter is listed by its place in the dead-letter topic, a parked record by its
// place in its own topic.
func newDeadRow(r protocol.DeadRecord) deadRow {
	if r.Item.DeadLetterID != 0 {
		return deadRow{r, formatPosition(int64(r.Item.DeadLetterID), r.Item.DeadLetterOffset)}
	}
	return deadRow{r, formatPosition(int64(r.Item.ID), r.Offset)}
}

// findDead returns the dead record at exactly this position, with its body.
func findDead(req *pageRequest, group, position string) (*deadRow, error) {
	l, err := listDead(req, protocol.DeadList{Group: group, Max: 1, Bodies: true}, position)
	if err != nil {
		return nil, err
	}
	if len(l.Rows) == 0 || l.Rows[0].At != position {
		return nil, notFound("there is no such dead letter; it may have been replayed or purged")
	}
	return &l.Rows[0], nil
}

func loadDeadLetter(req *pageRequest) (any, error) {
	group := req.Query("group")
	d, err := findDead(req, group, req.Query("at"))
	if err != nil {
		return nil, err
	}

	var r batch.Record
	if records := batch.Records(d.Encoded); !records.Next(&r) {
		return nil, notFound("compaction has removed this record; it can only be purged")
	}

	p := &recordPage{Topic: d.Topic, Partition: d.Partition, Offset: d.Offset, TimeMs: d.Published.UnixMilli(),
		Publisher: d.Publisher, Reason: d.Reason, URL: link("dead-letter", "group", group, "at", d.At),
		Back: link("group", "name", group), MayPurge: req.mayPurge(group, d.DeadLetterTopic)}
	if req.lacksOn(session.ManagingGroup, group) == nil {
		p.Confirm = link("confirm", "group", group, "at", d.At)
	}
	return p.show(&r, req.Query("as")), nil
}
