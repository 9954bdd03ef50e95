package admin

import (
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
)

func certificateCalls() []api.Call {
	return []api.Call{
		jsonBodyCall(createToken, api.Call{Name: "createToken", Method: "POST", Path: "/v1/tokens", Right: "admin",
			Summary: "Create a token with which one service or node gets its certificate",
			Example: api.Example{Body: `{"identity":"shop"}`}}),
		jsonCall(listCertificates, api.Call{Name: "listCertificates", Method: "GET", Path: "/v1/certificates",
			Right: "admin", Summary: "List the certificates that the brokers issued", Params: []api.Param{pageParam}}),
	}
}

// createToken makes the secret here. Only its hash is replicated and stored.
func createToken(r *api.Request, body *protocol.TokenSpec) (protocol.Token, error) {
	secret := identity.NewToken()
	m := &protocol.TokenCreate{Hash: secret.Hash(), Spec: *body}
	return ask(r, m, func(a *protocol.TokenCreated) protocol.Token {
		secret.Root = a.Root
		return protocol.Token{Text: secret.Text(), Identity: a.Identity, Expires: a.Expires}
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
