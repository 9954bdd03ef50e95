package admin

import (
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol"
)

func revocationCalls() []api.Call {
	const path = "/v1/revocations"
	example := api.Example{Body: `{"identity":"spiffe://example.org/client/laptop"}`}
	return []api.Call{
		jsonBodyCall(addRevocation, api.Call{Name: "addRevocation", Method: "POST", Keeps: apierror.KeepsChange, Path: path,
			Right:   "admin",
			Summary: "Revoke an identity, a key or a certificate, and end its connections", Example: example}),
		jsonCall(listRevocations, api.Call{Name: "listRevocations", Method: "GET", Keeps: apierror.KeepsMemory, Path: path,
			Right:   "admin",
			Summary: "List the revocations", Params: []api.Param{pageParam}}),
		jsonBodyCall(removeRevocation, api.Call{Name: "removeRevocation", Method: "POST", Keeps: apierror.KeepsChange,
			Path:  path + "/remove",
			Right: "admin", Summary: "Remove a revocation, if it exists", Example: example}),
	}
}

type newRevocation struct {
	protocol.Revocation
	Force       bool            `json:"force,omitempty" doc:"Even if this locks out you or a majority of the nodes."`
	Descendants bool            `json:"descendants,omitempty" doc:"Also revoke all that it authorized, recursively."`
	Since       units.Timestamp `json:"since,omitzero" doc:"Only credentials authorized at or after this time."`
	DryRun      bool            `json:"dry_run,omitempty" doc:"Only show what would happen."`
}

func addRevocation(r *api.Request, body *newRevocation) (*protocol.Revoked, error) {
	return askUnconverted[*protocol.Revoked](r, &protocol.Revoke{Entry: body.Revocation, Force: body.Force,
		Descendants: body.Descendants, Since: time.Time(body.Since), DryRun: body.DryRun})
}

func removeRevocation(r *api.Request, body *protocol.Revocation) (done, error) {
	return change(r, &protocol.Revoke{Entry: *body, Remove: true})
}

func listRevocations(r *api.Request) (none page[protocol.Revocation], err error) {
	m := &protocol.RevokeList{After: protocol.AfterLinearizable}
	if _, err := readPage(r, &m.Skip); err != nil {
		return none, err
	}
	return ask(r, m, func(a *protocol.Revocations) page[protocol.Revocation] {
		return pageOf(r, a.Entries, a.More, func(*protocol.Revocation) any { return int(m.Skip) + len(a.Entries) })
	})
}
