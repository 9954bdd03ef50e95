package admin

import (
	"cmp"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/adminjson"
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

type newToken struct {
	Identity string   `json:"identity" doc:"A name, such as orders, or a SPIFFE ID."`
	Broker   bool     `json:"broker,omitempty" doc:"The certificate is for a node."`
	Hosts    []string `json:"hosts,omitempty" doc:"DNS names and IP addresses of a node."`
	TTL      duration `json:"ttl,omitempty" doc:"How long the token can be used; default 10m, at most 24h."`
	CertTTL  duration `json:"cert_ttl,omitempty" doc:"Lifetime of the certificate and each renewal; default 30d."`
}

// createToken makes the secret here. Only its hash is replicated and stored.
func createToken(r *api.Request, body *newToken) (adminjson.Token, error) {
	secret := identity.NewToken()
	m := &protocol.TokenCreate{Hash: secret.Hash(), Identity: body.Identity, Broker: body.Broker, Hosts: body.Hosts,
		TTLMs:      cmp.Or(body.TTL, duration(10*time.Minute)).ms(),
		LifetimeMs: cmp.Or(body.CertTTL, duration(30*24*time.Hour)).ms()}
	return ask(r, m, func(a *protocol.TokenCreated) adminjson.Token {
		secret.Root = a.Root
		return adminjson.Token{Token: secret.Text(), Identity: a.Identity, Expires: formatMs(a.ExpiresMs)}
	})
}

type certificate struct {
	Identity string `json:"identity"`
	Serial   string `json:"serial"`
	Issuer   string `json:"issuer"`
	SPKI     string `json:"spki_sha256"`
	NotAfter string `json:"not_after"`
	Revoked  bool   `json:"revoked"`
}

func certificateOf(c *protocol.CertInfo) certificate {
	return certificate{c.Identity, c.Serial, c.Issuer, c.SPKI, formatMs(c.ExpiresMs), c.Revoked}
}

func listCertificates(r *api.Request) (none page[certificate], err error) {
	m := &protocol.CertList{After: protocol.AfterLinearizable}
	if _, err := readPage(r, &m.From); err != nil {
		return none, err
	}
	return ask(r, m, func(a *protocol.Certs) page[certificate] {
		return pageOf(r, a.Entries, certificateOf, a.Next != "", func(*protocol.CertInfo) any { return a.Next })
	})
}
