package issuer

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"path"
	"time"

	"github.com/waxwing-mq/waxwing/broker/audit"
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/accept"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/oidc"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Limits on exchanges at one node.
const (
	// All replicas of a service have one identity, and they may all start at once.
	exchangesBurst     = 1_000
	exchangesPerSecond = 10

	// doubtfulMax is how many requests may wait for the leader although their token seems invalid. Anybody can send
	// such requests, and each holds a connection.
	doubtfulMax = 64
)

// FollowPolicy makes the issuer fetch the keys that a policy's oidc rules need. It does not wait.
func (i *Issuer) FollowPolicy(p *policy.Policy) {
	i.keyring.Follow(p.OIDCIssuers())
	if p.NamesOIDC() {
		i.firstRules.Do(i.assumeHolders)
	}
}

// OIDCProblems says which OIDC issuers' current keys this node lacks, and why. It does not wait.
func (i *Issuer) OIDCProblems() []string { return i.keyring.Problems() }

// exchange is one request for a certificate in exchange for an OIDC token. Its fields are filled in step by step, so
// that a refusal is logged with all that is known.
type exchange struct {
	// The cryptography runs in the slots of the port's handshakes. Otherwise hundreds of pods that start at once would
	// queue for the processors ahead of the publishers.
	pending *accept.Conn

	token *oidc.Token
	grant policy.Grant
}

// serveExchange answers a request with an OIDC token, and logs it. origin describes the connection.
func (i *Issuer) serveExchange(ctx context.Context, e *exchange, conn policy.Connection, m *protocol.CertRequest,
	origin []any) (*protocol.CertIssued, *apierror.Error) {
	signed, fail := i.exchange(ctx, e, conn, m)

	if e.grant.Identity != "" {
		origin = append(origin, "identity", e.grant.Identity, "line", e.grant.Line)
	}
	if fail != nil {
		if e.token != nil {
			origin = append(origin, "claimed", e.token.Workload())
		}
		i.report("exchange", nil, fail, origin...)
		return nil, fail
	}

	c := &signed.command.Certificate
	i.requests.WithLabelValues("exchange", "ok").Inc()
	i.options.Audit.Info(audit.Exchange, append(origin, "serial", c.Serial, "key", c.SPKI, "issuer", e.token.Issuer,
		"workload", e.token.Workload(), "detail", "valid until "+signed.chain[0].NotAfter.UTC().Format(time.RFC3339))...)
	i.noteHolder(signed.chain[0], m, false)
	return i.answerExchanged(m, signed.chain), nil
}

// answerExchanged is answer for the holder of an OIDC token. It needs roots only to verify brokers, and warns of any
// that its CA file lacks. A node with a company's certificate never moves to the issuing CA, so that root is left out.
func (i *Issuer) answerExchanged(m *protocol.CertRequest, chain []*x509.Certificate) *protocol.CertIssued {
	source := i.options.Identity
	answer := i.answer(m, chain)
	if len(answer.Roots) > 0 && !identity.IsFromWaxwing(source.Leaf()) {
		answer.Roots = identity.CertificatesPEM(source.RootsOf(source.Chain())...)
	}
	return answer
}

// exchange verifies a token, and signs the certificate that the policy gives for it. It writes nothing to the raft log.
func (i *Issuer) exchange(ctx context.Context, e *exchange, conn policy.Connection,
	m *protocol.CertRequest) (*issued, *apierror.Error) {
	var err error
	if e.token, err = oidc.Parse(m.JWT); err != nil {
		return nil, apierror.New(protocol.CodeDenied, err.Error())
	}

	p, fail := i.confirmPolicy(ctx, e)
	if fail != nil {
		return nil, fail
	}

	// With a wrong clock, this node would also misjudge whether the token has expired.
	if fail := i.checkClock(ctx); fail != nil {
		return nil, fail
	}

	var signed *issued
	e.pending.Compute(func() { signed, fail = i.signFor(p, e, conn, m.CSR) })
	return signed, fail
}

// signFor signs the certificate that a confirmed policy gives for a token.
func (i *Issuer) signFor(p *policy.Policy, e *exchange, conn policy.Connection, csr []byte) (*issued, *apierror.Error) {
	var fail *apierror.Error
	if e.grant, fail = i.grantFor(p, e.token); fail != nil {
		return nil, fail
	}
	if fail := i.checkHolder(p, e.grant.Identity, conn); fail != nil {
		return nil, fail
	}

	lifetime := usableLifetime(p, e.grant.Identity, e.grant.Lifetime)

	// Signing also checks the new certificate against the revocations.
	config := i.options.Config()
	return i.sign(config.CA, ca.Request{Name: path.Base(e.grant.Identity), ID: e.grant.Identity,
		TTL: lifetime, ExchangeMark: e.grant.Mark, ExchangePolicy: p.Version(), ExchangeTenant: e.grant.Tenant}, csr)
}

// usableLifetime shortens a lifetime to the time for which the requirement max_age accepts a new certificate. Clients
// time their exchanges by the lifetime, so they would be refused for the rest of a longer one.
func usableLifetime(p *policy.Policy, id string, lifetime time.Duration) time.Duration {
	maxAge := p.For(id).Requirements().MaxAge()
	if maxAge == 0 {
		return lifetime
	}

	// Certificates have whole seconds. A minute is the shortest lifetime that a rule can have.
	return min(lifetime, max(maxAge.Truncate(time.Second)-identity.Backdate, time.Minute))
}

// confirmPolicy returns the policy once this node has all changes of the policy and the revocations that were
// acknowledged before the call. No command follows that the leader could refuse, so this is the only such check.
func (i *Issuer) confirmPolicy(ctx context.Context, e *exchange) (*policy.Policy, *apierror.Error) {
	if !i.knowsRevocations() {
		return nil, authz.ErrNoQuorum
	}

	var fail *apierror.Error
	e.pending.Compute(func() { _, fail = i.grantFor(i.options.Authority().Policy(), e.token) })

	// A token that the present policy refuses may fit a rule that was added a moment ago, so it waits as well.
	if fail != nil {
		select {
		case i.doubtful <- struct{}{}:
			defer func() { <-i.doubtful }()
		default:
			return nil, apierror.New(protocol.CodeOverloaded, "this node gets many invalid tokens, and this one seems "+
				"invalid, too; try again: "+fail.Text())
		}
	}

	authority, fail := i.catchUp(ctx)
	if fail != nil {
		return nil, fail
	}

	// The cluster that has replaced this one may have the same CA, and a stricter policy. The code sends the client on.
	if err := i.options.Replica.Fenced(); err != nil {
		return nil, apierror.New(protocol.CodeNoQuorum, err.Error())
	}
	return authority.Policy(), nil
}

// grantFor verifies a token under a policy. If a key is missing, it asks for a fetch, and sends the client on.
func (i *Issuer) grantFor(p *policy.Policy, token *oidc.Token) (policy.Grant, *apierror.Error) {
	grant, err := p.Exchange(token, i.keyring.Issuer, time.Now())
	if missing, ok := errors.AsType[*policy.MissingKeyError](err); ok {
		i.keyring.Refresh(missing.Issuer)
		return grant, apierror.New(protocol.CodeNotCaughtUp, err.Error())
	}
	if err != nil {
		return grant, apierror.New(protocol.CodeDenied, err.Error())
	}
	return grant, nil
}

// checkHolder decides whether an identity may have another certificate now.
func (i *Issuer) checkHolder(p *policy.Policy, id string, conn policy.Connection) *apierror.Error {
	subject := p.For(id)
	if !subject.HasAnyRight() {
		return apierror.New(protocol.CodeDenied, fmt.Sprintf("the token is valid for %s, but the policy gives that "+
			"identity no permission; ask an admin for a binding", id))
	}
	if err := subject.Requirements().Check(conn); err != nil {
		return apierror.New(protocol.CodeDenied, err.Error())
	}

	if !i.exchanges.allow(identity.Principal(id)) {
		return apierror.New(protocol.CodeOverloaded, fmt.Sprintf("%s exchanges more than %d tokens a second; try again "+
			"later", id, exchangesPerSecond))
	}
	return nil
}

// checkExchanged is check for a certificate that was issued for an OIDC token. Here, Renew asks for another exchange.
func (i *Issuer) checkExchanged(id identity.ID, presented []*x509.Certificate,
	m *protocol.CertRequest) *protocol.CertIssued {
	// While the CA is being replaced, a node that still has the old one must not call the client back to it.
	config := i.options.Config()
	hasNewCA := config.changesIssuer(presented[0]) && !config.isOlderThanCAOf(presented)

	p := i.options.Authority().Policy()
	lifetime := identity.Lifetime(presented[0])
	ruleIsGone := authz.CheckExchanged(p, id.Principal, presented[0]) != nil
	lastsTooLong := usableLifetime(p, string(id.Principal), lifetime) < lifetime

	answer := i.answerExchanged(m, nil)
	answer.Renew = hasNewCA || ruleIsGone || lastsTooLong
	if !ruleIsGone {
		i.noteHolder(presented[0], m, answer.Renew)
	}
	return answer
}
