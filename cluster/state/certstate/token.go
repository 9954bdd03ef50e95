package certstate

import (
	"encoding/hex"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Limits of a token.
const (
	TokenTTLMax            = 24 * time.Hour
	TokenCAsMax            = 8
	CertificateLifetimeMax = 366 * 24 * time.Hour
)

// Token allows one enrolment. Its secret is never in the log.
type Token struct {
	Hash       [32]byte // SHA-256 of the secret
	Principal  string   // the identity of the certificate to issue
	Hosts      []string // DNS names and IP addresses of a node
	LifetimeMs int64    // the lifetime of that certificate
	LastDayMs  int64    // when the certificate and all its renewals end, unix ms; 0 means never
	NoRenew    bool
	Creator    Certificate
	CreatorCAs [][32]byte // SHA-256 of each CA key in the creator's chain, starting with its issuer
	CreatedMs  int64      // unix ms by the clock of the proposing node, so that it matches the audit log
	ExpiresMs  int64      // log time, unix ms
	Used       bool
	Removed    bool
}

// ID names the token in lists.
func (t *Token) ID() string { return protocol.TokenID(t.Hash) }

func (t *Token) open(nowMs int64) bool { return !t.Used && !t.Removed && nowMs < t.ExpiresMs }

func (t *Token) Fields(f *codec.Fields) {
	f.Fixed(t.Hash[:])
	codec.Str(f, &t.Principal, field.PrincipalBytesMax)
	codec.List(f, &t.Hosts, protocol.TokenHostsMax,
		func(f *codec.Fields, s *string) { codec.Str(f, s, protocol.HostBytesMax) })
	codec.UintMax(f, &t.LifetimeMs, uint64(CertificateLifetimeMax.Milliseconds()))
	codec.UintMax(f, &t.LastDayMs, field.TimeMsMax)
	f.Bool(&t.NoRenew)
	t.Creator.Fields(f)
	codec.List(f, &t.CreatorCAs, TokenCAsMax, func(f *codec.Fields, key *[32]byte) { f.Fixed(key[:]) })
	codec.UintMax(f, &t.CreatedMs, field.TimeMsMax)
	codec.UintMax(f, &t.ExpiresMs, field.TimeMsMax)
	f.Bool(&t.Used)
	f.Bool(&t.Removed)
}

// CreateToken adds a token. If one with the same hash exists, even a used one, nothing changes. Result.TimeMs is when
// the token expires.
type CreateToken struct{ Token Token }

func (c *CreateToken) Fields(f *codec.Fields) { c.Token.Fields(f) }

// CreateToken applies the command.
func (m *Machine) CreateToken(c *CreateToken, _ *apply.Effects) apply.Result {
	if old, ok := btree.Get(&m.tokens, string(c.Token.Hash[:])); ok {
		if old.Principal != c.Token.Principal {
			return apply.Result{Status: apply.StatusExists, Text: "a token for another identity has the same secret"}
		}
		return apply.Result{TimeMs: old.ExpiresMs}
	}

	// At the limit, drop the tokens that cannot be used any more. Otherwise the tokens of a revoked thief could block
	// enrolment for a day.
	if !m.hasRoomForToken(c.Token.Creator.Principal) {
		m.dropExpiredTokens()
		btree.DeleteFunc(&m.tokens, m.creatorRevoked)
	}
	if !m.hasRoomForToken(c.Token.Creator.Principal) {
		return apply.Result{Status: apply.StatusLimit, Limit: "tokens",
			Text: fmt.Sprintf("%d of at most %d tokens have not expired yet, and this identity has used its share; "+
				"wait until some do", btree.Len(&m.tokens), m.limits.Tokens)}
	}

	// The ID is a prefix of the hash, which the creator chooses. With a duplicate ID, a token could hide behind another.
	if m.Token(c.Token.ID()) != nil {
		return apply.Result{Status: apply.StatusExists, Text: "another token has the same ID; create a new one"}
	}

	m.putToken(c.Token)
	return apply.Result{TimeMs: c.Token.ExpiresMs}
}

// hasRoomForToken reports whether an identity has fewer tokens than there are free places. So one identity can take at
// most half of the places that the others leave.
func (m *Machine) hasRoomForToken(creator string) bool {
	free := m.limits.Tokens - btree.Len(&m.tokens)
	if free > btree.Len(&m.tokens) { // No identity can have that many, so there is no need to count.
		return true
	}

	for t := range btree.All(&m.tokens) {
		if t.Creator.Principal == creator {
			free--
		}
	}
	return free > 0
}

// RemoveToken makes a token unusable. The token stays in the state until it expires, so that a repeated CreateToken
// cannot bring it back.
type RemoveToken struct {
	Hash [32]byte
	By   string
}

func (c *RemoveToken) Fields(f *codec.Fields) {
	f.Fixed(c.Hash[:])
	codec.Str(f, &c.By, field.PrincipalBytesMax)
}

// UsedToken is the error text for removing a token that was used already.
const UsedToken = "the token was used already; find its certificate with 'waxwing cert ls', and revoke that"

// RemoveToken applies the command.
func (m *Machine) RemoveToken(c *RemoveToken, _ *apply.Effects) apply.Result {
	t, ok := btree.Get(&m.tokens, string(c.Hash[:]))
	if !ok {
		return apply.Result{}
	}
	if t.Used {
		return apply.Result{Status: apply.StatusConflict, Text: UsedToken}
	}

	m.removeToken(*t)
	return apply.Result{}
}

func (m *Machine) removeToken(t Token) {
	t.Removed = true
	m.putToken(t)
}

// Token finds a token by its ID, or returns nil.
func (v *CertificateView) Token(id string) *Token {
	// An ID is a prefix of the hash, so only the first token from there on can match. A malformed ID matches none.
	prefix, _ := hex.DecodeString(id)
	for t := range btree.From(&v.tokens, string(prefix)) {
		if strings.EqualFold(t.ID(), id) {
			return t
		}
		break
	}
	return nil
}

// Tokens yields the tokens that are neither used, removed nor expired at the log time nowMs, from an ID on.
func (v *CertificateView) Tokens(from string, nowMs int64) iter.Seq[*Token] {
	prefix, _ := hex.DecodeString(from)
	return func(yield func(*Token) bool) {
		for t := range btree.From(&v.tokens, string(prefix)) {
			if t.open(nowMs) && !yield(t) {
				return
			}
		}
	}
}

func (m *Machine) putToken(t Token) { btree.Set(&m.tokens, string(t.Hash[:]), &t) }

func (m *Machine) dropExpiredTokens() {
	btree.DeleteFunc(&m.tokens, func(t *Token) bool { return t.ExpiresMs <= m.now.TimeMs() })
}

// UnusableToken is the error text for every token that cannot be used, whatever the reason.
const UnusableToken = "the token is unknown, used, removed or expired, or its creator may no longer issue it; get a " +
	"new one with 'waxwing token create'"

// UsableToken finds a token that is unused at the log time nowMs, and whose creator is not revoked.
func (v *CertificateView) UsableToken(hash [32]byte, nowMs int64) (*Token, bool) {
	t, ok := btree.Get(&v.tokens, string(hash[:]))
	return t, ok && t.open(nowMs) && !v.creatorRevoked(t)
}

// creatorRevoked reports whether the creator of a token is revoked, or the key of a CA in its chain.
func (v *CertificateView) creatorRevoked(t *Token) bool {
	return v.Revoked(&t.Creator) || slices.ContainsFunc(t.CreatorCAs, func(key [32]byte) bool {
		return v.listed(Revocation{Kind: protocol.RevokeSPKI, Value: hex.EncodeToString(key[:])})
	})
}
