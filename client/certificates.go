package client

import (
	"context"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Certificates creates enrolment tokens and lists issued certificates. All of it needs the right "admin".
type Certificates struct{ c *Client }

// Certificates returns the part of the client that handles the certificates which brokers issue.
func (c *Client) Certificates() *Certificates { return &Certificates{c} }

// TokenSpec says which certificate a token is for.
type TokenSpec = protocol.TokenSpec

// Token allows one call of Enroll.
type Token = protocol.Token

// CreateToken creates a token. Its secret is made here, and the brokers only learn its hash. The token becomes invalid
// if the caller is revoked or loses the right "admin".
func (m *Certificates) CreateToken(ctx context.Context, spec TokenSpec) (Token, error) {
	token := identity.NewToken()
	answer, err := call[*protocol.TokenCreated](ctx, m.c, "create token", spec.Identity, again,
		&protocol.TokenCreate{Hash: token.Hash(), Spec: spec})
	if err != nil {
		return Token{}, err
	}
	token.Root = answer.Root
	return Token{Text: token.Text(), Identity: answer.Identity, Expires: answer.Expires}, nil
}

// Certificate is a certificate that a broker has issued or renewed. To revoke it, pass Serial and Issuer to
// Revocations.Add; that also revokes its earlier and later renewals.
type Certificate = protocol.CertInfo

// List returns the certificates, each one followed by its renewals. Expired ones disappear after a while.
func (m *Certificates) List(ctx context.Context) (list []Certificate, err error) {
	for from := ""; ; {
		page, err := call[*protocol.Certs](ctx, m.c, "list certificates", "", again,
			&protocol.CertList{After: protocol.AfterLinearizable, From: from})
		if err != nil {
			return nil, err
		}
		list = append(list, page.Entries...)
		if from = page.Next; from == "" {
			return list, nil
		}
	}
}
