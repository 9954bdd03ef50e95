package state

import (
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/lineage"
)

// Certificate describes a certificate by everything that can be revoked.
type Certificate struct {
	Principal string
	Serial    string // lower-case hex
	Issuer    string // RFC 2253
	SPKI      string // SHA-256 of the public key, lower-case hex
	ExpiresMs int64  // unix ms
	Digest    string // SHA-256 of the whole certificate, lower-case hex; needed only where it is issued or authorises that
}

func (c *Certificate) fields(f *codec.Fields) {
	codec.Str(f, &c.Principal, principalBytesMax)
	codec.Str(f, &c.Serial, serialDigitsMax)
	codec.Str(f, &c.Issuer, issuerBytesMax)
	codec.Str(f, &c.SPKI, 64)
	codec.UintMax(f, &c.ExpiresMs, timeMsMax)
	codec.Str(f, &c.Digest, 64)
}

func (c *Certificate) bySerial() Revocation {
	return Revocation{Kind: RevokeSerial, Value: c.Serial, Issuer: c.Issuer}
}

// Issued is a certificate of a lineage. Whoever has the CA's key can forge a serial number of any lineage, so a renewal
// inherits SinceMs and Enrolled only from exactly the certificate that it renews.
type Issued struct {
	Certificate
	SinceMs  int64 // when it, or the first certificate that it renews, entered the log; log time, unix ms
	Enrolled bool  // that certificate came from a token
}

func (c *Issued) fields(f *codec.Fields) {
	c.Certificate.fields(f)
	codec.UintMax(f, &c.SinceMs, timeMsMax)
	f.Bool(&c.Enrolled)
}

// Lineage is a certificate and its renewals (package lineage), the oldest first. Expired certificates are dropped at
// the next renewal. A lineage is never empty and never changed in place.
type Lineage []Issued

const (
	// LineageMax is how many certificates of a lineage can be valid at once. Regular renewal needs two.
	LineageMax = 16

	// lineageKept is how long a lineage is remembered after it has expired. It is longer than renewal is possible.
	lineageKept = 31 * 24 * time.Hour
)

// ID identifies the lineage.
func (l Lineage) ID() string { return lineage.ID(l[0].Serial) }

func (l *Lineage) fields(f *codec.Fields) {
	codec.Packed(f, (*[]Issued)(l), LineageMax, (*Issued).fields)
}

// valid reports whether the certificates belong together, and whether each can be revoked.
func (l Lineage) valid() bool {
	return len(l) > 0 && !slices.ContainsFunc(l, func(c Issued) bool {
		serial := c.bySerial()
		return !lineage.Marked(c.Serial) || serial.problem() != "" || lineage.ID(c.Serial) != l.ID() ||
			c.Principal != l[0].Principal
	})
}

// IssueCertificate records a certificate before its holder gets it. It uses up a token, or renews Previous. A repeat
// changes nothing.
type IssueCertificate struct {
	Certificate Certificate
	Token       [32]byte    // hash of the token in an enrolment
	Previous    Certificate // zero in an enrolment
}

func (c *IssueCertificate) fields(f *codec.Fields) {
	c.Certificate.fields(f)
	f.Fixed(c.Token[:])
	c.Previous.fields(f)
}

func (m *Machine) onIssueCertificate(c *IssueCertificate, _ *Effects) Result {
	v := &m.next
	enrolment := c.Previous == Certificate{}
	previous, recorded := v.Recorded(&c.Previous)
	if !recorded {
		previous = Issued{c.Previous, v.timeMs, enrolment}
	}

	added := Lineage{previous, {c.Certificate, previous.SinceMs, previous.Enrolled}}
	if enrolment {
		added = added[1:]
	}
	if !added.valid() {
		return Result{Status: StatusInvalid, Text: "the serial number has no lineage; enrol again"}
	}
	if v.Revoked(&added[0].Certificate) || v.Revoked(&c.Certificate) {
		return Result{Status: StatusRevoked, Text: RevokedLineage}
	}

	if _, repeat := v.Recorded(&c.Certificate); repeat {
		return Result{}
	}

	known, _ := v.lineages.get(added.ID())
	if !recorded && slices.ContainsFunc(known, func(k Issued) bool { return k.Serial == c.Previous.Serial }) {
		return Result{Status: StatusDenied, Text: "another certificate was issued with this serial number, so this one is " +
			"forged; follow docs/runbooks/stolen-issuing-key.md"}
	}
	if !enrolment {
		return m.extendLineage(known, added)
	}

	t, ok := v.UsableToken(c.Token, v.timeMs)
	if !ok || t.Principal != c.Certificate.Principal {
		return Result{Status: StatusDenied, Text: UnusableToken}
	}

	r := m.extendLineage(known, added)
	if r.Status.Done() {
		used := *t
		used.Used = true
		m.putToken(used)
		v.origins.set(added.ID(), Origin{added.ID(), t.Creator, t.CreatedMs})
	}
	return r
}

// extendLineage adds certificates to a lineage, which may be new. It drops expired ones, and those of earlier attempts
// with the same key: answers that never reach the holder's disk must not fill the lineage.
func (m *Machine) extendLineage(known, added Lineage) Result {
	l := slices.DeleteFunc(slices.Clone(known), func(c Issued) bool {
		return c.ExpiresMs < m.next.timeMs || c.SPKI == added[len(added)-1].SPKI
	})
	for _, c := range added {
		if !slices.Contains(l, c) {
			l = append(l, c)
		}
	}

	full := func() bool { return known == nil && m.next.lineages.len >= m.limits.Lineages }
	if full() {
		m.dropExpiredLineages()
	}

	switch {
	case !l.valid():
		return Result{Status: StatusConflict, Text: "the serial number belongs to another identity"}
	case len(l) > LineageMax:
		return Result{Status: StatusLimit, Limit: "renewals", Text: fmt.Sprintf("%d renewals of this certificate are "+
			"still valid, which is the limit; enrol each machine separately, and check its clock", LineageMax-1)}
	case full():
		return Result{Status: StatusLimit, Limit: "certificates", Text: fmt.Sprintf("the cluster keeps track of %d "+
			"certificates, which is the limit; issue further ones with 'waxwing cert issue'", m.limits.Lineages)}
	}

	m.next.lineages.set(l.ID(), l)
	return Result{}
}

func (m *Machine) dropExpiredLineages() {
	kept := func(c Issued) bool { return c.ExpiresMs+lineageKept.Milliseconds() > m.next.timeMs }
	parents := map[string]bool{}
	for o := range m.next.origins.all() {
		parents[lineage.ID(o.By.Serial)] = true
	}
	m.next.lineages.deleteFunc(func(l Lineage) bool { return !slices.ContainsFunc(l, kept) && !parents[l.ID()] })
	m.next.origins.deleteFunc(func(o Origin) bool {
		_, there := m.next.lineages.get(o.Lineage)
		return !there
	})
}

// Lineages yields the lineages in the order of their IDs, beginning at from.
func (v *View) Lineages(from string) iter.Seq[Lineage] { return v.lineages.from(from) }

// RevokedLineage is the answer to a certificate for which Revoked is true.
const RevokedLineage = "this certificate, or an earlier or later renewal of it, is revoked; get a new one with " +
	"'waxwing cert enroll' or 'waxwing cert issue'"

// Revoked reports whether the revocation list has a certificate's identity, its key, or a serial number of its lineage.
func (v *View) Revoked(c *Certificate) bool {
	return v.IdentityRevoked(c.Principal) || v.listed(Revocation{Kind: RevokeSPKI, Value: c.SPKI}) || v.lineageRevoked(c)
}

// IdentityRevoked reports whether an identity is revoked with all its certificates.
func (v *View) IdentityRevoked(principal string) bool {
	return v.listed(Revocation{Kind: RevokeIdentity, Value: principal})
}

func (v *View) listed(r Revocation) bool {
	_, ok := v.revocations.get(r.key())
	return ok
}

// lineageRevoked looks under each issuer of the list, because a lineage continues under the next CA.
func (v *View) lineageRevoked(c *Certificate) bool {
	first := func(from Revocation) (r Revocation) {
		for r = range v.revocations.from(from.key()) {
			break
		}
		return r
	}

	for r := first(Revocation{Kind: RevokeSerial}); r.Kind == RevokeSerial; {
		prefix := Revocation{Kind: RevokeSerial, Issuer: r.Issuer, Value: lineage.ID(c.Serial)}
		for key, found := range v.revocations.entries(prefix.key()) {
			if !strings.HasPrefix(key, prefix.key()) {
				break
			}
			if lineage.Same(found.Issuer, found.Value, c.Issuer, c.Serial) {
				return true
			}
		}

		r = first(Revocation{Kind: RevokeSerial, Issuer: r.Issuer + "\x01"})
	}

	return false
}

// Recorded finds exactly this certificate among those that a node has issued or renewed.
func (v *View) Recorded(c *Certificate) (Issued, bool) {
	l, _ := v.lineages.get(lineage.ID(c.Serial))
	for _, issued := range l {
		if issued.Certificate == *c {
			return issued, true
		}
	}
	return Issued{}, false
}

// RevokedWith returns the entries that are added together with r. For a key, these are the serial numbers of its
// issued certificates, which revoke their renewals.
func (v *View) RevokedWith(r *Revocation) (more []Revocation) {
	if r.Kind != RevokeSPKI {
		return nil
	}

	for l := range v.Lineages("") {
		i := slices.IndexFunc(l, func(c Issued) bool { return c.SPKI == r.Value })
		if i >= 0 && !v.listed(l[i].bySerial()) {
			serial := l[i].bySerial()
			serial.Reason = "has the revoked key " + r.Value
			more = append(more, serial)
		}
	}

	return more
}
