package page

import (
	"strings"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/protocol"
)

// confirmRecordsMax is the most records that one DEAD_SETTLE request accepts.
const confirmRecordsMax = 1_000

var deadOps = map[string]uint8{"replay": protocol.DeadReplay, "purge": protocol.DeadPurge}

// confirmPage asks before a replay or a purge. Its form names each record, so records that die later are not affected.
type confirmPage struct {
	Group, Op string
	Items     []string
	Gone      int // how many records no longer exist, and so cannot be replayed
	More      bool
	Hidden    bool     // as in deadList
	Lines     []string // what a purge deletes, and what stays

	records []protocol.DeadItem
}

// loadConfirm collects the dead records to confirm: the one that the parameter at names, or else the group's first
// confirmRecordsMax.
func loadConfirm(req *pageRequest) (any, error) {
	p := &confirmPage{Group: req.Query("group"), Op: req.Query("op")}
	if deadOps[p.Op] == 0 {
		return nil, apierror.Invalid("op must be replay or purge")
	}

	if at := req.Query("at"); at != "" {
		row, err := findDead(req, p.Group, at)
		if err != nil {
			return nil, err
		}

		p.add(row)
		return p, p.previewPurge(req)
	}

	l, err := listDead(req, protocol.DeadList{Group: p.Group, Max: confirmRecordsMax}, "")
	if err != nil {
		return nil, err
	}

	for _, row := range l.Rows {
		p.add(&row)
	}

	p.More = l.Next != ""
	p.Hidden = l.Hidden
	return p, p.previewPurge(req)
}

// previewPurge asks what a purge would delete, if the caller may purge.
func (p *confirmPage) previewPurge(req *pageRequest) error {
	if p.Op != "purge" || len(p.records) == 0 || req.lacksOn(session.ManagingGroup, p.Group) != nil {
		return nil
	}

	m := &protocol.DeadSettle{Group: p.Group, Op: protocol.DeadCheckPurge, Items: p.records}
	answer, err := call[*protocol.DeadRecords](req, m)
	if err != nil {
		return err
	}

	p.Lines = answer.Lines
	return nil
}

func (p *confirmPage) add(r *deadRow) {
	if p.Op == "replay" && r.Gone {
		p.Gone++
		return
	}
	i := &r.Item
	p.records = append(p.records, r.Item)
	p.Items = append(p.Items, formatPosition(int64(i.ID), i.Offset, int64(i.DeadLetterID), i.DeadLetterOffset))
}

func settleDead(req *pageRequest) (any, error) {
	m := &protocol.DeadSettle{Group: req.Query("group"), Op: deadOps[req.Query("op")]}
	for _, item := range strings.SplitN(req.form.Get("items"), " ", confirmRecordsMax) {
		n, err := parsePosition(item, 4)
		if err != nil {
			return nil, err
		}
		m.Items = append(m.Items,
			protocol.DeadItem{ID: uint64(n[0]), Offset: n[1], DeadLetterID: uint64(n[2]), DeadLetterOffset: n[3]})
	}

	answer, err := call[*protocol.DeadRecords](req, m)
	if err != nil {
		return nil, err
	}
	return req.backToGroup(req.Query("op"), "count", answer.Count, "readable", answer.Readable), nil
}
