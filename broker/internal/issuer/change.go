package issuer

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/renew"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Config is what can change while an issuer runs. One value must both allow and sign a request: what a stolen CA has
// allowed must not be signed by the CA that replaces it a moment later.
type Config struct {
	CA    *ca.Authority
	Hosts ca.Hosts // the setting issuer.hosts
}

// Allowed returns the hosts for which a node may issue certificates: the configured ones, and those in its own
// certificate.
func (c *Config) Allowed(own *x509.Certificate) ca.Hosts {
	return slices.Concat(c.Hosts, ca.HostsOf(own.DNSNames, own.IPAddresses))
}

// checkHosts refuses DNS names and IP addresses that this node may not certify with issuingCA.
func (i *Issuer) checkHosts(config *Config, issuingCA *ca.Authority, hosts []string) *apierror.Error {
	// The CA comes first, because no setting helps against its limit.
	if err := issuingCA.CheckHosts(hosts); err != nil {
		return apierror.Invalid("%v", err)
	}

	allowed := config.Allowed(i.options.Identity.Leaf())
	if host, found := allowed.Refused(hosts); found {
		return apierror.Invalid("this node does not certify %s, only %s; add it to issuer.hosts", host,
			strings.Join(allowed, " "))
	}
	return nil
}

// renewingCA returns the CA that signs the successor of presented[0]. A host that was added after this node got its
// issuer file presents a certificate of the same CA with more names (docs/internals/identity.md).
func (i *Issuer) renewingCA(config *Config, presented []*x509.Certificate) *ca.Authority {
	own := config.CA
	if own.CheckHosts(ca.HostsOf(presented[0].DNSNames, presented[0].IPAddresses)) == nil {
		return own
	}
	return own.WithCertificatesOf(presented[1:], i.options.Identity.RootsOf(own.Chain()))
}

// successor checks that presented[0] may be renewed, and describes the certificate that follows it. The caller has
// verified the chain.
//
// A trusted chain alone does not entitle its holder to a certificate from this CA. The old certificate must come from
// this CA or from a former one that is not stolen, or be recorded in the log, or be this node's own.
func (i *Issuer) successor(config *Config, who identity.ID,
	presented []*x509.Certificate) (ca.Request, *apierror.Error) {
	old := presented[0]
	issuingCA := i.renewingCA(config, presented)
	described := Describe(who.Principal, old)
	view := i.options.Replica.View()

	// A node may be renewed without a quorum. This node may then not have applied its log, so it reads the log itself.
	if who.Role == identity.RoleBroker && !i.knowsRevocations() {
		var err error
		if view, err = cluster.PreviewRevocations(i.options.Replica); err != nil {
			return ca.Request{}, apierror.From(i.options.Logger, err)
		}
	}

	// After a theft of the CA's key, a record in the log counts only for clients that were recorded before the theft: a
	// thief can forge an admin, and so get anything recorded (docs/internals/identity.md).
	known, recorded := view.Recorded(&described)
	theft := issuingCA.Stolen()
	genuine := theft.IsZero() || who.Role != identity.RoleBroker && known.SinceMs < theft.UnixMilli()
	if recorded && genuine || old.Equal(i.options.Identity.Leaf()) {
		// Adopt returns a copy of the CA that accepts the old certificate's issuers, for this renewal only.
		issuingCA = issuingCA.Adopt(presented[1:]...)
	}

	request, err := issuingCA.Renewal(old)
	if errors.Is(err, ca.ErrLastDay) {
		return request, apierror.New(protocol.CodeDenied, err.Error())
	} else if err != nil {
		return request, apierror.Invalid("%v", err)
	}

	request.TTL = min(request.TTL, certstate.CertificateLifetimeMax)

	// While the CA is being replaced, a node that still has the old one must not move a certificate back to it.
	if config.changesIssuer(old) && config.isOlderThanCAOf(presented) {
		return request, apierror.Invalid("this node issues from an older CA than %s; give it the new issuer.file", old.Issuer)
	}

	// Signing would fail, too, but a check signs nothing.
	hosts := ca.HostsOf(request.DNS, request.IPs)
	if err := issuingCA.CheckHosts(hosts); err != nil {
		return request, apierror.Invalid("%v", err)
	}

	// If issuer.hosts is set, it applies to every renewal. Otherwise hosts that the cluster already knows are accepted.
	if len(config.Hosts) == 0 {
		if recorded { // its hosts were checked when it entered the log
			return request, nil
		}

		// A node may keep the client address that it has announced itself. Its peer address proves nothing, because a forged
		// admin can set that.
		member, _ := view.Member(who.Node)
		announced, _, _ := net.SplitHostPort(member.Client)
		hosts = slices.DeleteFunc(hosts, func(host string) bool { return strings.EqualFold(host, announced) })
	}

	return request, i.checkHosts(config, issuingCA, hosts)
}

// changesIssuer reports whether the renewal of a certificate would have another issuer.
func (c *Config) changesIssuer(old *x509.Certificate) bool {
	return !bytes.Equal(old.RawIssuer, c.CA.Issuer().RawSubject)
}

// isOlderThanCAOf reports whether a chain has a CA that was made after the one that this node issues from.
func (c *Config) isOlderThanCAOf(chain []*x509.Certificate) bool {
	isNewer := func(other *x509.Certificate) bool { return other.NotBefore.After(c.CA.Issuer().NotBefore) }
	return slices.ContainsFunc(chain[1:], isNewer)
}

// KnownCAs returns the issuing CA and the former ones.
func (i *Issuer) KnownCAs() []*x509.Certificate {
	issuingCA := i.options.Config().CA
	list := issuingCA.Chain()
	for _, f := range issuingCA.Former() {
		list = append(list, f.Certificate)
	}
	return list
}

// issuersOf returns the CAs that may have signed presented[0].
func (i *Issuer) issuersOf(presented []*x509.Certificate) []*x509.Certificate {
	list := append(i.KnownCAs(), presented[1:]...)
	return slices.DeleteFunc(list, func(c *x509.Certificate) bool { return presented[0].CheckSignatureFrom(c) != nil })
}

// mayBeForged reports whether a CA's key was stolen, and the token's creator has no certificate from the new CA. It is
// not enough to refuse the stolen CA: with a root's key, a thief can make issuing CAs that nobody else knows.
func (c *Config) mayBeForged(t *certstate.Token) bool {
	return !c.CA.Stolen().IsZero() && !slices.Contains(t.CreatorCAs, identity.SPKIHash(c.CA.Issuer()))
}

// check answers a request without a CSR: it delivers the roots, and says whether to renew now. It changes nothing, and
// every holder sends it regularly, so it is neither audited nor counted against the limit of renewals.
func (i *Issuer) check(ctx context.Context, presented []*x509.Certificate,
	m *protocol.CertRequest) (*protocol.CertIssued, *apierror.Error) {
	if !i.knowsRevocations() {
		return nil, authz.ErrNoQuorum
	}

	source := i.options.Identity
	id, err := source.Renewable(presented)
	if err != nil {
		return nil, apierror.FromIdentity(err)
	}

	// A client must take roots and addresses from the cluster that has replaced this one. The code sends it on.
	fenced := i.options.Replica.Fenced()
	if fenced != nil && id.Role != identity.RoleBroker {
		return nil, apierror.New(protocol.CodeNoQuorum, fenced.Error())
	}

	if identity.ExchangeMark(presented[0]) != "" {
		return i.checkExchanged(id, presented, m), nil
	}

	// A certificate that is valid until its last day is denied a successor, but still needs the roots.
	config := i.options.Config()
	_, fail := i.successor(config, id, presented)
	if fail != nil && fail.Code() != protocol.CodeDenied {
		return nil, fail
	}

	answer := i.answer(m, nil)

	// A certificate from another CA should be renewed now. But a node is not urged to move to a new root, because its
	// clients may not trust that root yet.
	sameRoot := slices.ContainsFunc(source.RootsOf(presented), func(root *x509.Certificate) bool {
		return slices.ContainsFunc(source.RootsOf(config.CA.Chain()), root.Equal)
	})
	answer.Renew = config.changesIssuer(presented[0]) && (id.Role != identity.RoleBroker || sameRoot)

	// A holder whose clock is behind would renew too late.
	if fail == nil && renew.IsUrgent(presented[0], time.Now()) && i.checkClock(ctx) == nil {
		answer.Renew = true
	}

	// A certificate of `cert issue` is not recorded until its first renewal. One without a permission cannot be
	// renewed, and would hold up the retirement of its CA for nothing.
	_, recorded := i.options.Replica.View().Recorded(new(Describe(id.Principal, presented[0])))
	mayWork := i.options.Authority().Policy().For(string(id.Principal)).HasAnyRight()
	if !recorded && mayWork && id.Role != identity.RoleBroker {
		i.noteHolder(presented[0], m, answer.Renew)
	}
	return answer, nil
}

func (i *Issuer) knowsRevocations() bool {
	authority := i.options.Authority()
	return authority != nil && authority.Valid()
}

// answer builds the answer with a chain, the roots that the nodes use, and those of the requester's roots that are
// retired. It leaves out the other roots of tls.ca: they may be meant only for clients' certificates, so nobody must
// start to trust them.
func (i *Issuer) answer(m *protocol.CertRequest, chain []*x509.Certificate) *protocol.CertIssued {
	source := i.options.Identity
	answer := &protocol.CertIssued{Chain: identity.CertificatesPEM(chain...)}
	answer.Cluster = i.options.Replica.View().ClusterID()

	// Without current revocations, this node might hand out a root that has been retired.
	if !i.knowsRevocations() {
		return answer
	}

	answer.Members = i.options.Replica.ClientAddresses()
	answer.Roots = identity.CertificatesPEM(source.RootsOf(append(i.options.Config().CA.Chain(), source.Chain()...))...)
	for key := range slices.Chunk(m.Roots, 32) { // m.Roots is a sequence of SHA-256 hashes of keys.
		if len(key) == 32 && source.KeyRevoked([32]byte(key)) {
			answer.Retired = append(answer.Retired, key...)
		}
	}
	return answer
}
