package state

import (
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Limits of a token.
const (
	TokenTTLMax            = 24 * time.Hour
	CertificateLifetimeMax = 366 * 24 * time.Hour
)

// Token allows one enrolment. Its secret is never in the log.
type Token struct {
	Hash       [32]byte // SHA-256 of the secret
	Principal  string   // of the certificate to issue
	Hosts      []string // DNS names and IP addresses of a node
	LifetimeMs int64    // of the certificate to issue
	Creator    Certificate
	ExpiresMs  int64 // log time, unix ms
	Used       bool
}

func (t *Token) fields(f *codec.Fields) {
	f.Fixed(t.Hash[:])
	codec.Str(f, &t.Principal, principalBytesMax)
	codec.List(f, &t.Hosts, protocol.TokenHostsMax,
		func(f *codec.Fields, s *string) { codec.Str(f, s, protocol.HostBytesMax) })
	codec.UintMax(f, &t.LifetimeMs, uint64(CertificateLifetimeMax.Milliseconds()))
	t.Creator.fields(f)
	codec.UintMax(f, &t.ExpiresMs, timeMsMax)
	f.Bool(&t.Used)
}

// CreateToken adds a token. If one with the same hash exists, even a used one, nothing changes. Result.TimeMs is when
// the token expires.
type CreateToken struct{ Token Token }

func (c *CreateToken) fields(f *codec.Fields) { c.Token.fields(f) }

func (m *Machine) onCreateToken(c *CreateToken, _ *Effects) Result {
	if old, ok := m.next.tokens.get(string(c.Token.Hash[:])); ok {
		if old.Principal != c.Token.Principal {
			return Result{Status: StatusExists, Text: "a token for another identity has the same secret"}
		}
		return Result{TimeMs: old.ExpiresMs}
	}
	if m.next.tokens.len >= m.limits.Tokens {
		m.dropExpiredTokens()
	}
	if m.next.tokens.len >= m.limits.Tokens {
		return Result{Status: StatusLimit, Limit: "tokens",
			Text: fmt.Sprintf("%d tokens have not expired yet, which is the limit; wait until some do", m.limits.Tokens)}
	}
	m.putToken(c.Token)
	return Result{TimeMs: c.Token.ExpiresMs}
}

func (m *Machine) putToken(t Token) { m.next.tokens.set(string(t.Hash[:]), &t) }

func (m *Machine) dropExpiredTokens() {
	m.next.tokens.deleteFunc(func(t *Token) bool { return t.ExpiresMs <= m.next.timeMs })
}

// UnusableToken is the answer to every token that cannot be used.
const UnusableToken = "the token is unknown, used or expired, or its creator is no longer an admin; get a new " +
	"one with 'waxwing token create'"

// UsableToken finds a token that is unused at the log time nowMs, and whose creator is not revoked.
func (v *View) UsableToken(hash [32]byte, nowMs int64) (*Token, bool) {
	t, ok := v.tokens.get(string(hash[:]))
	return t, ok && !t.Used && nowMs < t.ExpiresMs && !v.Revoked(&t.Creator)
}
