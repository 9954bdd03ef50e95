package manage

import (
	"cmp"
	"net"
	"regexp"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/issuer"
	"github.com/waxwing-mq/waxwing/broker/internal/request"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
)

// CreateToken registers an enrolment token. Any node can; only issuing nodes accept it later.
func CreateToken(c *session.Caller, j cluster.AuthVersion, m *protocol.TokenCreate) (protocol.Message, *request.Error) {
	spec := &m.Spec
	spec.TTL, spec.Lifetime = cmp.Or(spec.TTL, 10*time.Minute), cmp.Or(spec.Lifetime, 30*24*time.Hour)
	id, fail := tokenIdentity(spec, c.Node.Identity.TrustDomain())
	if fail == nil {
		fail = checkToken(spec)
	}
	if fail != nil {
		return nil, fail
	}
	root, ok := c.Node.Identity.RootFingerprint()
	if !ok {
		return nil, request.Invalid("the certificate of this node has expired; connect to another node")
	}
	r, _, fail := c.Do(j, state.Encode(&state.CreateToken{Token: state.Token{
		Hash: m.Hash, Principal: id, Hosts: spec.Hosts, LifetimeMs: spec.Lifetime.Milliseconds(),
		Creator:   issuer.Describe(c.Peer.Principal, c.Peer.Leaf),
		ExpiresMs: c.Node.Replica.LogTimeMs() + spec.TTL.Milliseconds()}}))
	if fail != nil {
		return nil, fail
	}
	return &protocol.TokenCreated{Identity: id, Root: root, Expires: codec.TimeOf(r.TimeMs)}, nil
}

// tokenIdentity returns the SPIFFE ID that a token is for. It must have the role that the request names.
func tokenIdentity(m *protocol.TokenSpec, trustDomain string) (string, *request.Error) {
	uri := m.Identity
	switch {
	case strings.Contains(uri, ":"):
	case m.Broker:
		uri = identity.BrokerID(trustDomain, uri)
	default:
		uri = identity.ClientID(trustDomain, uri)
	}
	id, err := identity.ParseID(uri, trustDomain)
	if err != nil {
		return "", request.Invalid("identity %q: %v; use a name, or a SPIFFE ID of %s", m.Identity, err, trustDomain)
	}
	if m.Broker != (id.Role == identity.RoleBroker) {
		return "", request.Invalid("%s is the identity of a %v; set that role", uri, id.Role)
	}
	return uri, nil
}

const lifetimeMin = 5 * time.Second

var dnsName = regexp.MustCompile(`^([A-Za-z0-9_-]{1,63}\.)*[A-Za-z0-9_-]{1,63}$`)

func checkToken(m *protocol.TokenSpec) *request.Error {
	switch {
	case m.TTL < time.Second || m.TTL > state.TokenTTLMax:
		return request.Invalid("a token must be valid for 1s to %v", state.TokenTTLMax)
	case m.Lifetime < lifetimeMin || m.Lifetime > state.CertificateLifetimeMax:
		return request.Invalid("a certificate must be valid for %v to %d days", lifetimeMin,
			state.CertificateLifetimeMax/(24*time.Hour))
	case m.Broker && len(m.Hosts) == 0:
		return request.Invalid("a broker's certificate needs the host names or addresses by which clients reach it")
	case !m.Broker && len(m.Hosts) > 0:
		return request.Invalid("only a broker's certificate has host names and addresses")
	}
	for _, host := range m.Hosts {
		if net.ParseIP(host) == nil && !dnsName.MatchString(host) {
			return request.Invalid("%q is neither a DNS name nor an IP address", host)
		}
	}
	return nil
}

// ListCertificates returns the certificates that nodes have issued or renewed, one page at a time.
func ListCertificates(c *session.Caller, m *protocol.CertList) (protocol.Message, *request.Error) {
	view, answer, bytes := c.Node.Replica.View(), &protocol.Certs{}, 0
	for lineage := range view.Lineages(m.From) {
		if len(answer.Entries) >= pageEntriesMax || bytes > pageBytesMax {
			answer.Next = lineage.ID()
			break
		}
		for _, cert := range lineage {
			bytes += 128 + len(cert.Principal) + len(cert.Issuer)
			answer.Entries = append(answer.Entries, protocol.CertInfo{Identity: cert.Principal, Serial: cert.Serial,
				Issuer: cert.Issuer, SPKI: cert.SPKI, NotAfter: codec.TimeOf(cert.ExpiresMs), Revoked: view.Revoked(&cert)})
		}
	}
	return answer, nil
}
