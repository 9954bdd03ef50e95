package authz

import (
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"

	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/cluster/state/schedulestate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/codec"
)

// Credential is what a scheduled record, a transaction, a Kafka group member or an enrollment token remembers of the
// certificate that has created it.
type Credential struct {
	Principal string
	Chain     []identity.Link // the leaf first; may be empty
	Exchanged bool            // The certificate was issued for an OIDC token.
	Tenant    string          // of that token; see policy.Grant
}

// The errors of CheckCredential.
var (
	ErrRevoked     = errors.New("its publisher was revoked")
	ErrNotAdmitted = errors.New("no oidc rule admits its publisher any more")
)

// CheckCredential decides whether what a client has left behind stays in force; docs/operations/revocation.md has
// the table. It returns ErrRevoked, ErrNotAdmitted or nil. The caller checks the permission that the work needs.
//
// Unlike a connection, such work outlasts routine changes: the certificate's expiry, the retirement of its CA, and the
// replacement of its OIDC rule by one that admits the same identity.
func (a *Authority) CheckCredential(c Credential) error {
	view := a.options.Replica.View()
	if view.IdentityRevoked(c.Principal) {
		return ErrRevoked
	}

	for i, link := range c.Chain {
		if !a.options.Identity.LinkRevoked(c.Chain, i) {
			continue
		}

		reason := view.KeyRevocationReason(hex.EncodeToString(link.SPKI[:]))
		if i == 0 || !strings.HasPrefix(reason, ca.RetiredPrefix) {
			return ErrRevoked
		}
	}

	if c.Exchanged && !a.Policy().Admits(c.Principal, c.Tenant) {
		return ErrNotAdmitted
	}
	return nil
}

// CheckExchanged returns policy.ErrRuleGone if a certificate was issued for an OIDC token, and has ended with its rule.
// Such a certificate can never connect again.
func CheckExchanged(p *policy.Policy, who identity.Principal, leaf *x509.Certificate) error {
	mark := identity.ExchangeMark(leaf)
	if mark == "" {
		return nil
	}
	return p.CheckUnbroken(string(who), mark, identity.Lifetime(leaf), identity.ExchangePolicy(leaf))
}

// CredentialOf returns the credential of a client that has presented a chain. An empty chain leaves only the identity.
func (a *Authority) CredentialOf(who identity.Principal, presented []*x509.Certificate) Credential {
	c := Credential{Principal: string(who)}
	if len(presented) > 0 {
		c.Chain = a.options.Identity.Links(who, presented)
		c.Exchanged = identity.ExchangeMark(presented[0]) != ""
		c.Tenant = identity.ExchangeTenant(presented[0])
	}
	return c
}

// RecordedCredential returns the credential of a certificate in the state, with those of its CAs that this node knows.
func (a *Authority) RecordedCredential(c *certstate.Certificate) Credential {
	leaf := identity.Link{Issuer: c.Issuer, Serial: c.Serial}
	key, _ := hex.DecodeString(c.SPKI) // A node has encoded it.
	copy(leaf.SPKI[:], key)

	tenant, exchanged := strings.CutPrefix(c.Digest, exchangedPrefix)
	return Credential{Principal: c.Principal, Chain: a.options.Identity.KnownLinks(leaf), Exchanged: exchanged,
		Tenant: tenant}
}

// exchangedPrefix begins the Digest of a transaction's owner whose certificate was issued for an OIDC token. The tenant
// follows. A transaction needs no real digest, and this way every cluster version can store the credential.
const exchangedPrefix = "oidc "

// TransactionOwner returns what a transaction stores of its producer's certificate, for RecordedCredential.
func TransactionOwner(p *identity.Peer) certstate.Certificate {
	owner := certstate.Certificate{Principal: string(p.Principal), Serial: p.Serial, Issuer: p.Issuer,
		SPKI: hex.EncodeToString(p.SPKI[:])}
	if identity.ExchangeMark(p.Leaf) != "" {
		owner.Digest = exchangedPrefix + codec.CutText(identity.ExchangeTenant(p.Leaf), tenantBytesMax)
	}
	return owner
}

// Limits of an encoded credential, which keep it below schedulestate.CredentialBytesMax. No revocation has longer
// texts.
const (
	linksMax        = 1 + certstate.TokenCAsMax
	issuerBytesMax  = 4096
	serialDigitsMax = 64
	tenantBytesMax  = 48
)

// A credential is stored without its principal, as the MessagePack array
//
//	[exchanged, tenant, [[issuer, serial, key hash], ...]]
func (c *Credential) fields(f *codec.Fields) {
	f.Bool(&c.Exchanged)
	f.Text(&c.Tenant, tenantBytesMax)
	codec.Structs(f, &c.Chain, linksMax, func(link *identity.Link, f *codec.Fields) {
		f.Text(&link.Issuer, issuerBytesMax)
		f.Text(&link.Serial, serialDigitsMax)
		f.Fixed(link.SPKI[:])
	})
}

// Encode returns the value of state.Schedule.Credential.
func (c Credential) Encode() []byte {
	c.Chain = c.Chain[:min(len(c.Chain), linksMax)]
	return codec.AppendStruct(nil, c.fields)
}

// ScheduledCredential returns the credential of a scheduled record, whose stored batch has the given key hash. A record
// that was scheduled below cluster version 4 has only that hash and its publisher.
func ScheduledCredential(r *schedulestate.Scheduled, spki [32]byte) (Credential, error) {
	c := Credential{Principal: r.By}
	encoded := r.Credential()
	if encoded == "" {
		c.Chain = []identity.Link{{SPKI: spki}}
		return c, nil
	}

	if err := codec.ReadStruct([]byte(encoded), c.fields); err != nil {
		return c, fmt.Errorf("decode the publisher's credential: %w", err)
	}
	return c, nil
}
