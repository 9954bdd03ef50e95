package admin

import (
	"context"
	"iter"

	"github.com/waxwing-mq/waxwing/client/internal/rpc"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Certificates handles enrollment tokens and lists issued certificates. Creating a token needs the permission "issue"
// for the token's identity. The other methods see only the identities for which the caller has that permission, or all
// identities if the caller has the permission "admin".
type Certificates struct{ caller rpc.Caller }

// Certificates returns the part of the client that handles the certificates which brokers issue.
func (c *Client) Certificates() *Certificates { return &Certificates{c.caller} }

// TokenSpec says which certificate a token is for.
//
// For its fields, see [protocol.TokenSpec].
type TokenSpec = protocol.TokenSpec

// Token allows one call of client.Enroll.
//
// For its fields, see [protocol.Token].
type Token = protocol.Token

// CreateToken creates a token. Its secret is made here, and the brokers only learn its hash. The token becomes invalid
// if the caller is revoked or loses the permission "issue".
func (c *Certificates) CreateToken(ctx context.Context, spec TokenSpec) (Token, error) {
	token := identity.NewToken()
	response, err := rpc.Call[*protocol.TokenCreated](ctx, c.caller, "create token", spec.Identity, rpc.Again,
		&protocol.TokenCreate{Hash: token.Hash(), Spec: spec})
	if err != nil {
		return Token{}, err
	}
	token.Root = response.Root
	return Token{Text: token.Text(), ID: protocol.TokenID(token.Hash()), Identity: response.Identity,
		Expires: response.Expires}, nil
}

// PendingToken describes a token without its secret, and says who has created it.
//
// For its fields, see [protocol.PendingToken].
type PendingToken = protocol.PendingToken

// ListTokens iterates over the tokens that are neither used, removed nor expired. An error ends the iteration.
func (c *Certificates) ListTokens(ctx context.Context) iter.Seq2[PendingToken, error] {
	return rpc.Pages(func(from *string) ([]PendingToken, bool, error) {
		page, err := rpc.Call[*protocol.Tokens](ctx, c.caller, "list tokens", "", rpc.Again,
			&protocol.TokenList{After: protocol.AfterLinearizable, From: *from})
		if err != nil {
			return nil, false, err
		}
		*from = page.Next
		return page.Entries, page.Next != "", nil
	})
}

// RemoveToken makes a token unusable. It takes the ID, or the text of the token. The error is client.ErrConflict if the
// token was used already, and client.ErrNotFound if it is unknown.
func (c *Certificates) RemoveToken(ctx context.Context, id string) error {
	if token, err := identity.ParseToken(id); err == nil {
		id = protocol.TokenID(token.Hash())
	} else if len(id) != len(protocol.TokenID([32]byte{})) {
		id = "" // this may be a mistyped token, whose secret must not reach a log
	}
	_, err := rpc.Call[*protocol.OK](ctx, c.caller, "remove token", id, rpc.Again, &protocol.TokenRemove{ID: id})
	return err
}

// Certificate is a certificate that a broker has issued or renewed. To revoke it, pass Serial and Issuer to
// Revocations.Add; that also revokes its earlier and later renewals.
//
// For its fields, see [protocol.CertInfo].
type Certificate = protocol.CertInfo

// List iterates over the certificates, each one followed by its renewals. Expired ones disappear after a while. An
// error ends the iteration.
func (c *Certificates) List(ctx context.Context) iter.Seq2[Certificate, error] {
	return rpc.Pages(func(from *string) ([]Certificate, bool, error) {
		page, err := rpc.Call[*protocol.Certs](ctx, c.caller, "list certificates", "", rpc.Again,
			&protocol.CertList{After: protocol.AfterLinearizable, From: *from})
		if err != nil {
			return nil, false, err
		}
		*from = page.Next
		return page.Entries, page.Next != "", nil
	})
}
