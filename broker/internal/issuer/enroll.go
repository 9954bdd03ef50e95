package issuer

import (
	"context"
	"net"
	"path"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
)

// enroll exchanges a token for the certificate that the token describes.
func (i *Issuer) enroll(ctx context.Context, from net.Addr, conn policy.Connection,
	m *protocol.CertRequest) (*issued, *apierror.Error) {
	// The client has no identity yet, so it is limited by its address.
	host, _, _ := net.SplitHostPort(from.String())
	if !i.addresses.allow(host) {
		return nil, tooManyRequests(host)
	}

	// The token may just have been created on another node.
	authority, fail := i.catchUp(ctx)
	if fail != nil {
		return nil, fail
	}

	authVersion := authority.Version()
	replica := i.options.Replica
	token, ok := replica.View().UsableToken(identity.Token{Secret: m.Secret}.Hash(), replica.LogTimeMs())

	// The creator must still have the right to issue. All causes get the same text, which reveals nothing about tokens.
	if !ok || !authority.Policy().For(token.Creator.Principal).DecideIssue(token.Principal).Allow {
		return nil, apierror.New(protocol.CodeDenied, certstate.UnusableToken)
	}
	if authority.CheckCredential(authority.RecordedCredential(&token.Creator)) != nil {
		return nil, apierror.New(protocol.CodeDenied, certstate.UnusableToken)
	}
	if err := authority.Policy().For(token.Principal).Requirements().Check(conn); err != nil {
		return nil, apierror.New(protocol.CodeDenied, err.Error())
	}

	config := i.options.Config()
	if config.mayBeForged(token) {
		return nil, apierror.New(protocol.CodeDenied, "a CA key was compromised, so the token's creator may be forged; "+
			"create a new token with a certificate from the new CA")
	}

	r := requestOf(token)
	if fail := i.checkHosts(config, config.CA, ca.HostsOf(r.DNS, r.IPs)); fail != nil {
		return nil, fail
	}
	if fail := i.checkClock(ctx); fail != nil {
		return nil, fail
	}

	signed, fail := i.sign(config.CA, r, m.CSR)
	if fail != nil {
		return nil, fail
	}

	// Recording uses up the token. If that fails, the signed certificate never leaves this node.
	signed.command.Token = token.Hash
	signed.token = token
	return signed, i.record(ctx, authVersion, signed)
}

func requestOf(t *certstate.Token) ca.Request {
	r := ca.Request{Name: path.Base(t.Principal), ID: t.Principal, TTL: time.Duration(t.LifetimeMs) * time.Millisecond,
		LastDay: codec.TimeOf(t.LastDayMs), NoRenew: t.NoRenew}
	for _, host := range t.Hosts {
		if ip := net.ParseIP(host); ip != nil {
			r.IPs = append(r.IPs, ip)
		} else {
			r.DNS = append(r.DNS, host)
		}
	}
	return r
}
