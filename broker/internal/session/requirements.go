package session

import (
	"errors"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Connection returns the connection properties that a policy's requirements check.
func Connection(peer *identity.Peer) policy.Connection {
	return policy.Connection{HybridKex: peer.PostQuantum, CertificateAge: time.Since(peer.Leaf.NotBefore)}
}

// ValidUntil returns when a connection must end under a policy, because its certificate expires or becomes too old. It
// fails if the connection must end now.
func ValidUntil(p *policy.Policy, peer *identity.Peer) (time.Time, *apierror.Error) {
	r := p.For(string(peer.Principal)).Requirements()
	end := peer.NotAfter
	switch err := r.Check(Connection(peer)); {
	case !time.Now().Before(end):
		return end, apierror.New(protocol.CodeExpired, "the certificate has expired; renew it and reconnect")
	case errors.Is(err, policy.ErrCertificateAge): // clients try again, because a renewal may be under way
		return end, apierror.New(protocol.CodeExpired, err.Error())
	case err != nil:
		return end, apierror.New(protocol.CodeDenied, err.Error())
	}

	// The holder may be about to get another certificate. The code denied would end its consumers for good.
	if err := authz.CheckExchanged(p, peer.Principal, peer.Leaf); err != nil {
		return end, apierror.New(protocol.CodeExpired, err.Error())
	}

	if tooOld := peer.Leaf.NotBefore.Add(r.MaxAge()); r.MaxAge() != 0 && tooOld.Before(end) {
		return tooOld, nil
	}
	return end, nil
}
