package admin

import (
	"strings"

	"github.com/waxwing-mq/waxwing/broker/internal/request"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/internal/adminjson"
	"github.com/waxwing-mq/waxwing/protocol"
)

func revocationCalls() []api.Call {
	const path = "/v1/revocations"
	example := api.Example{Body: `{"identity":"spiffe://example.org/client/laptop"}`}
	return []api.Call{
		jsonBodyCall(addRevocation, api.Call{Name: "addRevocation", Method: "POST", Path: path, Right: "admin",
			Summary: "Revoke an identity, a key or a certificate, and end its connections", Example: example}),
		jsonCall(listRevocations, api.Call{Name: "listRevocations", Method: "GET", Path: path, Right: "admin",
			Summary: "List the revocations", Params: []api.Param{pageParam}}),
		jsonBodyCall(removeRevocation, api.Call{Name: "removeRevocation", Method: "POST", Path: path + "/remove",
			Right: "admin", Summary: "Remove a revocation, if it exists", Example: example}),
	}
}

// revocationTarget names exactly one of an identity, a key or a certificate.
type revocationTarget struct {
	Identity string `json:"identity,omitempty"`
	SPKI     string `json:"spki_sha256,omitempty" doc:"SHA-256 of a public key, in hexadecimal."`
	Serial   string `json:"serial,omitempty" doc:"Of a certificate, in hexadecimal; it requires issuer."`
	Issuer   string `json:"issuer,omitempty"`
}

func (t revocationTarget) entry() (protocol.Revocation, error) {
	digits := strings.ToLower(strings.ReplaceAll(t.SPKI+t.Serial, ":", ""))
	switch {
	case t.Identity != "" && t == revocationTarget{Identity: t.Identity}:
		return protocol.Revocation{What: protocol.RevokeIdentity, Value: t.Identity}, nil
	case t.SPKI != "" && t == revocationTarget{SPKI: t.SPKI}:
		return protocol.Revocation{What: protocol.RevokeSPKI, Value: digits}, nil
	case t.Serial != "" && t.Issuer != "" && t.Identity+t.SPKI == "":
		return protocol.Revocation{What: protocol.RevokeSerial, Value: strings.TrimLeft(digits, "0"), Issuer: t.Issuer}, nil
	}
	return protocol.Revocation{}, request.Invalid("give exactly one of identity, spki_sha256, or serial with issuer")
}

type newRevocation struct {
	revocationTarget
	Reason string `json:"reason,omitempty"`
	Force  bool   `json:"force,omitempty" doc:"Revoke it even if it matches your own certificate."`
}

type revoked struct {
	Seen   bool     `json:"seen" doc:"It has connected to a node since that started. If not, check the spelling."`
	Silent []string `json:"silent_nodes,omitempty" doc:"Nodes that did not answer."`
}

func addRevocation(r *api.Request, body *newRevocation) (revoked, error) {
	entry, err := body.entry()
	if err != nil {
		return revoked{}, err
	}
	entry.Reason = body.Reason
	return ask(r, &protocol.Revoke{Entry: entry, Force: body.Force},
		func(a *protocol.Revoked) revoked { return revoked{a.Seen, a.Silent} })
}

func removeRevocation(r *api.Request, body *revocationTarget) (done, error) {
	entry, err := body.entry()
	if err != nil {
		return done{}, err
	}
	return change(r, &protocol.Revoke{Entry: entry, Remove: true})
}

func listRevocations(r *api.Request) (none page[adminjson.Revocation], err error) {
	m := &protocol.RevokeList{After: protocol.AfterLinearizable}
	if _, err := readPage(r, &m.Skip); err != nil {
		return none, err
	}
	return ask(r, m, func(a *protocol.Revocations) page[adminjson.Revocation] {
		return pageOf(r, a.Entries, revocationOf, a.More,
			func(*protocol.Revocation) any { return int(m.Skip) + len(a.Entries) })
	})
}

func revocationOf(e *protocol.Revocation) adminjson.Revocation {
	j := adminjson.Revocation{Issuer: e.Issuer, Reason: e.Reason, By: e.ByWhom, At: formatMs(e.AtMs)}
	switch e.What {
	case protocol.RevokeSPKI:
		j.SPKI = e.Value
	case protocol.RevokeSerial:
		j.Serial = e.Value
	default:
		j.Identity = e.Value
	}
	return j
}
