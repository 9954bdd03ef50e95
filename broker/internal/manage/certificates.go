package manage

import (
	"cmp"
	"net"
	"regexp"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/issuer"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
)

// CreateToken registers an enrolment token. Any node can; only issuing nodes accept it later.
func CreateToken(c *session.Caller, auth cluster.AuthVersion,
	m *protocol.TokenCreate) (protocol.Message, *apierror.Error) {
	spec := &m.Spec
	spec.TTL = cmp.Or(spec.TTL, 10*time.Minute)
	spec.Lifetime = cmp.Or(spec.Lifetime, 30*24*time.Hour)
	id, fail := tokenIdentity(spec, c.Node.Identity.TrustDomain())
	if fail != nil {
		return nil, fail
	}
	if d := c.Subject().DecideIssue(id); !d.Allow {
		return nil, c.Denied(policy.Issue, id, d)
	}

	// A caller must not get past the last day of its own certificate by enrolling itself again.
	last := ca.LastDay(c.Peer.Leaf)
	outlastsCaller := !last.IsZero() && (spec.LastDay.IsZero() || spec.LastDay.After(last))
	if id == string(c.Peer.Principal) && outlastsCaller {
		return nil, apierror.Invalid("your certificate expires at %s, and a token for yourself cannot extend that; set "+
			"the token's final expiry (--last-day) to that time or earlier", last.Format(time.RFC3339))
	}

	if fail := checkToken(spec); fail != nil {
		return nil, fail
	}
	if fail := checkHosts(c, spec.Hosts); fail != nil {
		return nil, fail
	}

	// The new client has no CA file yet. It recognises the cluster by this fingerprint.
	root, ok := c.Node.Identity.RootFingerprint()
	if !ok {
		return nil, apierror.Invalid("the certificate of this node has expired; connect to another node")
	}

	// Only the hash of the token's secret is stored. The creator and its CAs are recorded, so that revoking any of them
	// also makes the token unusable.
	token := certstate.Token{Hash: m.Hash, Principal: id, Hosts: spec.Hosts, LifetimeMs: spec.Lifetime.Milliseconds(),
		NoRenew: spec.NoRenew, Creator: issuer.Describe(c.Peer.Principal, c.Peer.Leaf),
		CreatedMs: time.Now().UnixMilli(), ExpiresMs: c.Node.Replica.LogTimeMs() + spec.TTL.Milliseconds()}
	token.CreatorCAs = c.Node.Identity.Authorities(&c.Peer)
	if len(token.CreatorCAs) > certstate.TokenCAsMax {
		return nil, apierror.Invalid("your certificate has more than %d CAs above it; use another one", certstate.TokenCAsMax)
	} else if len(token.CreatorCAs) == 0 {
		return nil, apierror.Rejected(protocol.CodeDenied, "your certificate is no longer accepted; connect again")
	}

	if !spec.LastDay.IsZero() {
		token.LastDayMs = spec.LastDay.UnixMilli()
		token.ExpiresMs = min(token.ExpiresMs, token.LastDayMs)
	}

	r, _, fail := c.Do(auth, state.Encode(&certstate.CreateToken{Token: token}))
	if fail != nil {
		return nil, fail
	}
	return &protocol.TokenCreated{Identity: id, Root: root, Expires: codec.TimeOf(r.TimeMs)}, nil
}

// tokenIdentity returns the SPIFFE ID that a token is for. It must have the role that the request names.
func tokenIdentity(m *protocol.TokenSpec, trustDomain string) (string, *apierror.Error) {
	uri := m.Identity
	switch {
	case strings.Contains(uri, ":"): // It is a full ID already.
	case m.Broker:
		uri = identity.BrokerID(trustDomain, uri)
	default:
		uri = identity.ClientID(trustDomain, uri)
	}

	id, err := identity.ParseID(uri, trustDomain)
	if err != nil {
		return "", apierror.Invalid("identity %q: %v; use a name, or a SPIFFE ID of %s", m.Identity, err, trustDomain)
	}
	if m.Broker != (id.Role == identity.RoleBroker) {
		return "", apierror.Invalid("%s is the identity of a %v; set that role", uri, id.Role)
	}
	return uri, nil
}

const (
	lifetimeMin = 5 * time.Second
	lastDayMax  = 100 * 365 * 24 * time.Hour
)

var dnsName = regexp.MustCompile(`^([A-Za-z0-9_-]{1,63}\.)*[A-Za-z0-9_-]{1,63}$`)

// checkToken checks the times and the hosts of a new token.
func checkToken(m *protocol.TokenSpec) *apierror.Error {
	switch {
	case m.TTL < time.Second || m.TTL > certstate.TokenTTLMax:
		return apierror.Invalid("a token must be valid for 1s to %v", certstate.TokenTTLMax)
	case m.Lifetime < lifetimeMin || m.Lifetime > certstate.CertificateLifetimeMax:
		return apierror.Invalid("a certificate must be valid for %v to %d days", lifetimeMin,
			certstate.CertificateLifetimeMax/(24*time.Hour))
	case !m.LastDay.IsZero() && (time.Until(m.LastDay) <= 0 || time.Until(m.LastDay) > lastDayMax):
		return apierror.Invalid("the final expiry (--last-day) must be within the next 100 years")
	case m.Broker && len(m.Hosts) == 0:
		return apierror.Invalid("a broker's certificate needs the host names or addresses by which clients reach it")
	case !m.Broker && len(m.Hosts) > 0:
		return apierror.Invalid("only a broker's certificate has host names and addresses")
	}

	for _, host := range m.Hosts {
		if net.ParseIP(host) == nil && !dnsName.MatchString(host) {
			return apierror.Invalid("%q is neither a DNS name nor an IP address", host)
		}
	}
	return nil
}

// ListCertificates returns the certificates that nodes have issued or renewed, one page at a time.
func ListCertificates(c *session.Caller, m *protocol.CertList) (protocol.Message, *apierror.Error) {
	view := c.Node.Replica.View()
	answer := &protocol.Certs{}
	subject := c.Subject()
	page := pageSize{}
	revoked := revokedIssuers(c.Node, view)
	for chain := range view.RenewalChains(m.From) {
		if !oversees(subject, chain[0].Principal) {
			continue
		}
		if page.full() { // A renewal chain, which is a certificate with its renewals, is never split between pages.
			answer.Next = chain.ID()
			break
		}

		for i := range chain {
			info := certInfo(view, chain, i)
			info.Revoked = info.Revoked || revoked[info.Issuer]
			page.add(info.Identity, info.Issuer, info.By)
			answer.Entries = append(answer.Entries, info)
		}
	}

	return answer, nil
}

func certInfo(view *state.View, l certstate.RenewalChain, i int) protocol.CertInfo {
	c, o := &l[i], certstate.Origin{}
	if c.Enrolled {
		o = view.Origin(l)
	}
	return protocol.CertInfo{Identity: c.Principal, Serial: c.Serial, Issuer: c.Issuer, SPKI: c.SPKI,
		NotAfter: codec.TimeOf(c.ExpiresMs), Revoked: view.Revoked(&c.Certificate), Since: codec.TimeOf(c.SinceMs),
		By: o.By.Principal, BySerial: o.By.Serial, At: codec.TimeOf(o.AtMs)}
}
