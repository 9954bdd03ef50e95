package admin

import (
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/recordjson"
)

func deadLetterCalls() []api.Call {
	const path = groupPath + "/dead-letters"
	example := api.Example{Body: `{"ids":[]}`}
	return []api.Call{
		jsonCall(listDead, api.Call{Name: "listDeadLetters", Method: "GET", Keeps: apierror.KeepsMemory, Path: path,
			Right:   "consume",
			Summary: "List a group's parked records and dead letters",
			Params: []api.Param{{Name: "bodies", Type: api.Boolean, Doc: "Include keys, headers and bodies."},
				pageParam, limitParam}}),
		jsonBodyCall(settleDead(protocol.DeadReplay), api.Call{Name: "replayDeadLetters", Method: "POST",
			Keeps: apierror.KeepsChange,
			Path:  path + "/replay", Right: "manage", Summary: "Redeliver dead records to this group only",
			Example: example}),
		jsonBodyCall(settleDead(protocol.DeadPurge), api.Call{Name: "purgeDeadLetters", Method: "POST",
			Keeps: apierror.KeepsChange,
			Path:  path + "/purge", Right: "manage", Summary: "Purge dead records; their dead letters may remain readable",
			Example: example}),
	}
}

type deadRecord struct {
	ID string `json:"id" doc:"Identifies the record in a replay or purge."`
	protocol.DeadRecord
	recordjson.Fields
}

type deadPage struct {
	page[deadRecord]
	Hidden bool `json:"hidden" doc:"Topics that you may not consume may have more dead records."`
}

// deadKind returns the token kind for the ids of dead records. It names the group, so an id is valid only there.
func deadKind(r *api.Request) string { return "id of a dead record of " + r.PathValue("group") }

func listDead(r *api.Request) (none deadPage, err error) {
	m := &protocol.DeadList{Group: r.PathValue("group"), After: protocol.AfterLinearizable}
	if m.Max, err = readPage(r, &[...]any{&m.ID, &m.Offset}); err != nil {
		return none, err
	}
	if m.Bodies, err = r.Bool("bodies"); err != nil {
		return none, err
	}

	return ask(r, m, func(a *protocol.DeadRecords) deadPage {
		p := deadPage{Hidden: a.Hidden}
		p.Items = make([]deadRecord, len(a.Records))
		for i, d := range a.Records {
			id := token(r, deadKind(r), []any{d.Item.ID, d.Item.Offset, d.Item.DeadLetterID, d.Item.DeadLetterOffset})
			p.Items[i] = deadRecord{id, d, fieldsOf(d.Encoded)}
		}

		if a.More { // even after an empty page
			p.Next = token(r, pageKind(r), []any{a.ID, a.Offset})
		}
		return p
	})
}

type deadIDs struct {
	IDs    []string `json:"ids" doc:"Up to 1000 IDs from the list of dead records."`
	DryRun bool     `json:"dry_run,omitempty" doc:"For a purge: only report what would be deleted and kept."`
}

type deadCount struct {
	Count    uint64   `json:"count" doc:"Excludes records that no longer exist or were already handled."`
	Readable uint64   `json:"readable,omitempty" doc:"After a purge: the dead letters that remain in their topic."`
	Lines    []string `json:"lines,omitempty" doc:"After a dry run: a readable summary of what is deleted and kept."`
}

func settleDead(op uint8) func(*api.Request, *deadIDs) (deadCount, error) {
	return func(r *api.Request, body *deadIDs) (deadCount, error) {
		m := &protocol.DeadSettle{Group: r.PathValue("group"), Op: op}
		if body.DryRun {
			if op != protocol.DeadPurge {
				return deadCount{}, apierror.Invalid("only a purge has a dry run")
			}
			m.Op = protocol.DeadCheckPurge
		}

		for _, id := range body.IDs {
			var d protocol.DeadItem
			fields := [...]any{&d.ID, &d.Offset, &d.DeadLetterID, &d.DeadLetterOffset}
			if err := parseToken(r, deadKind(r), id, &fields); err != nil {
				return deadCount{}, err
			}
			m.Items = append(m.Items, d)
		}

		return ask(r, m, func(a *protocol.DeadRecords) deadCount { return deadCount{a.Count, a.Readable, a.Lines} })
	}
}
