package issuer

import (
	"context"
	"crypto/x509"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/request"
	"github.com/waxwing-mq/waxwing/identity"
)

// RenewOwn renews the certificate of this node, by the same rules as that of another node.
func (i *Issuer) RenewOwn(ctx context.Context, chain []*x509.Certificate, csr []byte) (chainPEM []byte, err error) {
	done, fail := i.renew(ctx, chain, csr)
	i.report("renew", done, fail)
	if fail != nil {
		return nil, fail
	}
	return identity.CertificatesPEM(done.chain...), nil
}

// renew issues the next certificate of a lineage. The requester has proved that it has the key of presented[0].
func (i *Issuer) renew(ctx context.Context, presented []*x509.Certificate, csr []byte) (*issued, *request.Error) {
	id, err := i.options.Identity.Renewable(presented)
	if err != nil {
		return nil, request.FromIdentity(err)
	}
	if fail := i.identities.allow(string(id.Principal)); fail != nil {
		return nil, fail
	}
	done, fail := i.signNext(presented[0], csr)
	if fail != nil {
		return nil, fail
	}
	done.command.Previous = Describe(id.Principal, presented[0])
	a, fail := i.catchUp(ctx)
	switch {
	case fail == nil:
		return done, i.record(ctx, a.Version(), &done.command)
	case id.Role == identity.RoleBroker:
		return done, i.allowWithoutQuorum(id.Node, &done.command)
	}
	return nil, fail
}

func (i *Issuer) signNext(old *x509.Certificate, csr []byte) (*issued, *request.Error) {
	r, err := i.options.CA.Renewal(old)
	if err != nil {
		return nil, request.Invalid("%v", err)
	}
	if end := i.options.CA.Issuer().NotAfter; !end.After(old.NotAfter) {
		return nil, request.Invalid("the issuing CA expires at %s, so a renewal would not last longer; replace the CA "+
			"as docs/enrolment.md describes", end.UTC().Format(time.RFC3339))
	}
	return i.sign(r, csr)
}
