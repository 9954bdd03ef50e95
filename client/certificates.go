package client

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Certificates creates enrolment tokens and lists issued certificates. All of it needs the right "admin".
type Certificates struct{ c *Client }

// Certificates returns the part of the client that handles the certificates which brokers issue.
func (c *Client) Certificates() *Certificates { return &Certificates{c} }

// TokenSpec says which certificate a token is for.
type TokenSpec struct {
	Identity string        // a SPIFFE ID, or NAME for spiffe://TRUST-DOMAIN/client/NAME (or /broker/NAME)
	Broker   bool          // the certificate is for a node
	Hosts    []string      // 1 to 16 DNS names and IP addresses of a node; none for a client
	TTL      time.Duration // how long the token can be used; default 10 minutes, at most 24 hours
	Lifetime time.Duration // of the certificate and each renewal; default 30 days, from 5 seconds to 366 days
}

// Token allows one call of Enroll.
type Token struct {
	Text     string // a secret
	Identity string
	Expires  time.Time
}

// CreateToken creates a token. Its secret is made here, and the brokers only learn its hash. The token becomes invalid
// if the caller is revoked or loses the right "admin".
func (m *Certificates) CreateToken(ctx context.Context, spec TokenSpec) (Token, error) {
	tooLong := func(host string) bool { return len(host) > protocol.HostBytesMax }
	switch {
	case spec.TTL < 0 || spec.Lifetime < 0:
		return Token{}, fmt.Errorf("create token: %w: a duration is negative", ErrInvalid)
	case len(spec.Identity) > topic.PrincipalBytesMax:
		return Token{}, fmt.Errorf("create token: %w: an identity has at most %d bytes", ErrInvalid,
			topic.PrincipalBytesMax)
	case len(spec.Hosts) > protocol.TokenHostsMax || slices.ContainsFunc(spec.Hosts, tooLong):
		return Token{}, fmt.Errorf("create token: %w: a certificate has at most %d hosts of %d bytes each", ErrInvalid,
			protocol.TokenHostsMax, protocol.HostBytesMax)
	}
	token := identity.NewToken()
	answer, err := call[*protocol.TokenCreated](ctx, m.c, "create token", spec.Identity, again, &protocol.TokenCreate{
		Hash: token.Hash(), Identity: spec.Identity, Broker: spec.Broker, Hosts: spec.Hosts,
		TTLMs:      uint64(cmp.Or(spec.TTL, 10*time.Minute).Milliseconds()),
		LifetimeMs: uint64(cmp.Or(spec.Lifetime, 30*24*time.Hour).Milliseconds())})
	if err != nil {
		return Token{}, err
	}
	token.Root = answer.Root
	return Token{Text: token.Text(), Identity: answer.Identity, Expires: when(answer.ExpiresMs)}, nil
}

// Certificate is a certificate that a broker has issued or renewed. To revoke it, pass Serial and Issuer to
// Revocations.Add; that also revokes its earlier and later renewals.
type Certificate struct {
	Identity string    `json:"identity"`
	Serial   string    `json:"serial"`      // lower-case hex
	Issuer   string    `json:"issuer"`      // RFC 2253
	SPKI     string    `json:"spki_sha256"` // SHA-256 of the public key, lower-case hex
	NotAfter time.Time `json:"not_after"`
	Revoked  bool      `json:"revoked"`
}

// List returns the certificates, each one followed by its renewals. Expired ones disappear after a while.
func (m *Certificates) List(ctx context.Context) (list []Certificate, err error) {
	for from := ""; ; {
		page, err := call[*protocol.Certs](ctx, m.c, "list certificates", "", again,
			&protocol.CertList{After: protocol.AfterLinearizable, From: from})
		if err != nil {
			return nil, err
		}
		for _, c := range page.Entries {
			list = append(list, Certificate{c.Identity, c.Serial, c.Issuer, c.SPKI, when(c.ExpiresMs).UTC(), c.Revoked})
		}
		if from = page.Next; from == "" {
			return list, nil
		}
	}
}
