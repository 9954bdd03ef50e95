package issuer

import (
	"bytes"
	"crypto/x509"
	"errors"
	"net"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Config is what can change while an issuer runs.
type Config struct {
	CA    *ca.Authority
	Hosts ca.Hosts // issuer.hosts
}

// Allowed returns the hosts that a node with this certificate certifies.
func (c *Config) Allowed(own *x509.Certificate) ca.Hosts {
	return slices.Concat(c.Hosts, ca.HostsOf(own.DNSNames, own.IPAddresses))
}

// checkHosts refuses DNS names and IP addresses that this node may not certify.
func (i *Issuer) checkHosts(hosts []string) *apierror.Error {
	config := i.options.Config()
	allowed := config.Allowed(i.options.Identity.Leaf())
	if host, found := allowed.Refused(hosts); found {
		return apierror.Invalid("this node does not certify %s, only %s; add it to issuer.hosts", host,
			strings.Join(allowed, " "))
	}
	if err := config.CA.CheckHosts(hosts); err != nil {
		return apierror.Invalid("%v", err)
	}
	return nil
}

// successor returns the request for the certificate after presented[0], whose chain is verified. That the chain is
// trusted does not entitle to a certificate of this CA. It must come from this CA or a former one that is not stolen,
// or be in the log, or be this node's own. After a theft, only clients count that the log had before it: a thief can
// forge an admin, and so get anything recorded (docs/decisions/0760).
func (i *Issuer) successor(who identity.ID, presented []*x509.Certificate) (ca.Request, *apierror.Error) {
	config := i.options.Config()
	old := presented[0]
	from := config.CA
	described := Describe(who.Principal, old)
	view := i.options.Replica.View()
	if who.Role == identity.RoleBroker && !i.knowsRevocations() { // it may not have applied its log yet
		var err error
		if view, err = cluster.PreviewRevocations(i.options.Replica); err != nil {
			return ca.Request{}, apierror.From(i.options.Logger, err)
		}
	}

	known, recorded := view.Recorded(&described)
	theft := from.Stolen()
	genuine := theft.IsZero() || who.Role != identity.RoleBroker && known.SinceMs < theft.UnixMilli()
	if recorded && genuine || old.Equal(i.options.Identity.Leaf()) {
		from = from.Adopt(presented[1:]...)
	}

	r, err := from.Renewal(old)
	if errors.Is(err, ca.ErrLastDay) {
		return r, apierror.New(protocol.CodeDenied, err.Error())
	} else if err != nil {
		return r, apierror.Invalid("%v", err)
	}

	r.TTL = min(r.TTL, state.CertificateLifetimeMax)
	if i.crosses(old) && slices.ContainsFunc(presented[1:], func(c *x509.Certificate) bool {
		return c.NotBefore.After(config.CA.Issuer().NotBefore)
	}) {
		return r, apierror.Invalid("this node issues from an older CA than %s; give it the new issuer.file", old.Issuer)
	}

	hosts := ca.HostsOf(r.DNS, r.IPs)
	if len(config.Hosts) == 0 {
		if recorded { // its hosts were checked when it entered the log
			return r, nil
		}
		// A node has announced this address itself. Its peer address would not do: a forged admin can set that.
		member, _ := view.Member(who.Node)
		announced, _, _ := net.SplitHostPort(member.Client)
		hosts = slices.DeleteFunc(hosts, func(host string) bool { return strings.EqualFold(host, announced) })
	}

	return r, i.checkHosts(hosts)
}

// crosses reports whether the renewal of a certificate would have another issuer.
func (i *Issuer) crosses(old *x509.Certificate) bool {
	return !bytes.Equal(old.RawIssuer, i.options.Config().CA.Issuer().RawSubject)
}

// issuersOf returns the CAs that may have signed presented[0].
func (i *Issuer) issuersOf(presented []*x509.Certificate) []*x509.Certificate {
	from := i.options.Config().CA
	list := append(from.Chain(), presented[1:]...)
	for _, f := range from.Former() {
		list = append(list, f.Certificate)
	}
	return slices.DeleteFunc(list, func(c *x509.Certificate) bool { return presented[0].CheckSignatureFrom(c) != nil })
}

// mayBeForged reports whether a key was stolen, and the creator of a token is not from the new CA. With a root's key, a
// thief can make issuing CAs that nobody else knows.
func (i *Issuer) mayBeForged(t *state.Token) bool {
	from := i.options.Config().CA
	return !from.Stolen().IsZero() && !slices.Contains(t.CreatorCAs, identity.SPKIHash(from.Issuer()))
}

// check answers a request without a CSR: it delivers the roots, and says whether to renew now. It changes nothing, and
// every holder sends it regularly, so it is neither audited nor counted against the limit of renewals.
func (i *Issuer) check(presented []*x509.Certificate, m *protocol.CertRequest) (*protocol.CertIssued, *apierror.Error) {
	if !i.knowsRevocations() {
		return nil, authz.ErrNoQuorum
	}

	source := i.options.Identity
	id, err := source.Renewable(presented)
	if err != nil {
		return nil, apierror.FromIdentity(err)
	}

	// A certificate that is valid until its last day is denied a successor, but still needs the roots.
	if _, fail := i.successor(id, presented); fail != nil && fail.Code() != protocol.CodeDenied {
		return nil, fail
	}

	answer := i.answer(m, nil)

	// A node does not hurry to a root that its clients may not have yet.
	sameRoot := slices.ContainsFunc(source.RootsOf(presented), func(root *x509.Certificate) bool {
		return slices.ContainsFunc(source.RootsOf(i.options.Config().CA.Chain()), root.Equal)
	})
	answer.Renew = i.crosses(presented[0]) && (id.Role != identity.RoleBroker || sameRoot)
	return answer, nil
}

func (i *Issuer) knowsRevocations() bool {
	a := i.options.Authority()
	return a != nil && a.Valid()
}

// answer returns a chain with the roots of the nodes. Other roots of tls.ca may be meant for clients only, so nobody
// must learn to trust them.
func (i *Issuer) answer(m *protocol.CertRequest, chain []*x509.Certificate) *protocol.CertIssued {
	source := i.options.Identity
	answer := &protocol.CertIssued{Chain: identity.CertificatesPEM(chain...)}
	if !i.knowsRevocations() { // a retired root must not return
		return answer
	}

	answer.Roots = identity.CertificatesPEM(source.RootsOf(append(i.options.Config().CA.Chain(), source.Chain()...))...)
	for key := range slices.Chunk(m.Roots, 32) {
		if len(key) == 32 && source.KeyRevoked([32]byte(key)) {
			answer.Retired = append(answer.Retired, key...)
		}
	}
	return answer
}
