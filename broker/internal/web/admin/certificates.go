package admin

import (
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
)

func certificateCalls() []api.Call {
	const overseeing = "admin or issue"
	return []api.Call{
		jsonBodyCall(createToken, api.Call{Name: "createToken", Method: "POST", Keeps: apierror.KeepsChange,
			Path: "/v1/tokens", Right: "issue",
			Summary: "Create a single-use enrollment token for a service or node",
			Example: api.Example{Body: `{"identity":"shop"}`}}),
		jsonCall(listTokens, api.Call{Name: "listTokens", Method: "GET", Keeps: apierror.KeepsMemory, Path: "/v1/tokens",
			Right:   overseeing,
			Summary: "List usable enrollment tokens", Params: []api.Param{pageParam}}),
		jsonCall(removeToken, api.Call{Name: "removeToken", Method: "DELETE", Keeps: apierror.KeepsChange,
			Path: "/v1/tokens/{id}", Right: overseeing,
			Summary: "Invalidate an enrollment token",
			Params:  []api.Param{{Name: "id", In: "path", Required: true, Doc: "The token ID, as returned by the token list."}},
			Example: api.Example{Path: "/v1/tokens/0123456789abcdef"}}),
		jsonCall(listCertificates, api.Call{Name: "listCertificates", Method: "GET", Keeps: apierror.KeepsMemory,
			Path:  "/v1/certificates",
			Right: overseeing, Summary: "List the certificates that the brokers issued", Params: []api.Param{pageParam}}),
	}
}

// createToken makes the secret here. Only its hash is replicated and stored.
func createToken(r *api.Request, body *protocol.TokenSpec) (protocol.Token, error) {
	secret := identity.NewToken()
	m := &protocol.TokenCreate{Hash: secret.Hash(), Spec: *body}
	return ask(r, m, func(a *protocol.TokenCreated) protocol.Token {
		secret.Root = a.Root
		return protocol.Token{Text: secret.Text(), ID: protocol.TokenID(m.Hash), Identity: a.Identity, Expires: a.Expires}
	})
}

func listCertificates(r *api.Request) (none page[protocol.CertInfo], err error) {
	m := &protocol.CertList{After: protocol.AfterLinearizable}
	if _, err := readPage(r, &m.From); err != nil {
		return none, err
	}
	return ask(r, m, func(a *protocol.Certs) page[protocol.CertInfo] {
		return pageOf(r, a.Entries, a.Next != "", func(*protocol.CertInfo) any { return a.Next })
	})
}

func listTokens(r *api.Request) (none page[protocol.PendingToken], err error) {
	m := &protocol.TokenList{After: protocol.AfterLinearizable}
	if _, err := readPage(r, &m.From); err != nil {
		return none, err
	}
	return ask(r, m, func(a *protocol.Tokens) page[protocol.PendingToken] {
		return pageOf(r, a.Entries, a.Next != "", func(*protocol.PendingToken) any { return a.Next })
	})
}

func removeToken(r *api.Request) (done, error) {
	return change(r, &protocol.TokenRemove{ID: r.PathValue("id")})
}
