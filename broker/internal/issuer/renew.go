package issuer

import (
	"context"
	"crypto/x509"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/identity/renew"
	"github.com/waxwing-mq/waxwing/protocol"
)

// RenewOwn renews or checks the certificate of this node, by the same rules as that of another node.
func (i *Issuer) RenewOwn(ctx context.Context, chain []*x509.Certificate,
	m *protocol.CertRequest) (*protocol.CertIssued, *apierror.Error) {
	if len(m.CSR) == 0 {
		return i.check(ctx, chain, m)
	}

	signed, fail := i.renew(ctx, chain, policy.Connection{}, m.CSR)
	i.report("renew", signed, fail)
	if fail != nil {
		return nil, fail
	}
	return i.answer(m, signed.chain), nil
}

// renew issues the certificate that follows presented[0]. The requester has proved that it has that certificate's key.
// Only a node is renewed without a quorum. If renew returns a certificate with an error, it must not be handed out.
func (i *Issuer) renew(ctx context.Context, presented []*x509.Certificate, conn policy.Connection,
	csr []byte) (*issued, *apierror.Error) {
	id, err := i.options.Identity.Renewable(presented)
	if err != nil {
		return nil, apierror.FromIdentity(err)
	}
	if !i.identities.allow(string(id.Principal)) {
		return nil, tooManyRequests(string(id.Principal))
	}
	if fail := i.checkClock(ctx); fail != nil {
		return nil, fail
	}

	signed, fail := i.signNext(id, presented, csr)
	if fail != nil {
		return nil, fail
	}

	signed.command.Previous = Describe(id.Principal, presented[0])

	// catchUp asks the leader, and waits until this node has the latest policy and revocations. Nodes need no right in the
	// policy, so for a node only a missing quorum can set fail.
	authority, fail := i.catchUp(ctx)
	var version cluster.AuthVersion
	if fail == nil {
		version = authority.Version()
		if id.Role != identity.RoleBroker {
			fail = mayRenew(authority.Policy().For(string(id.Principal)), conn)
		}
	}

	switch {
	case fail == nil:
		// Check the chain again, now with the latest revocations. The state machine does not check its issuers.
		if _, err := i.options.Identity.Renewable(presented); err != nil {
			return nil, apierror.FromIdentity(err)
		}
		if fail := checkNotRemoved(i.options.Replica.View(), id.Node); fail != nil {
			return nil, fail
		}
		if fail := checkNotSuperseded(i.options.Replica.View(), &signed.command); fail != nil {
			return nil, fail
		}

		if fail := i.countEarly(id, presented[0], &signed.command.Previous); fail != nil {
			return nil, fail
		}

		// The majority may have been out of reach at the first check.
		if fail := i.checkClock(ctx); fail != nil {
			return nil, fail
		}
		return signed, i.record(ctx, version, signed)
	case id.Role == identity.RoleBroker:
		return signed, i.allowWithoutQuorum(id.Node, i.issuersOf(presented), &signed.command)
	}

	return nil, fail
}

// countEarly limits the renewals of a client that are not needed yet, because each is a line in the log of changes. A
// certificate that was renewed before counts, too, or one that is due could be presented for ever.
func (i *Issuer) countEarly(id identity.ID, leaf *x509.Certificate, described *certstate.Certificate) *apierror.Error {
	isNeeded := renew.IsDue(leaf) || i.options.Config().changesIssuer(leaf)
	if id.Role == identity.RoleBroker || isNeeded && !i.options.Replica.View().WasRenewed(described) {
		return nil
	}
	if i.early.allow(id.Principal) {
		return nil
	}

	return apierror.Rejected(protocol.CodeLimit, fmt.Sprintf("%s has renewed too many certificates before they were due: "+
		"limits.changes_per_day is %d; try again later", id.Principal, i.options.ChangesPerDay)).WithLimit("changes_per_day")
}

// checkNotRemoved refuses a node that was removed. For a client, node is empty.
func checkNotRemoved(view *state.View, node string) *apierror.Error {
	if member, _ := view.Member(node); member.Removed {
		return apierror.New(protocol.CodeIdentity, "node "+node+" was removed from the cluster; join it again first")
	}
	return nil
}

// checkNotSuperseded refuses an expired certificate that was replaced twice, such as a copy in an old backup. One
// replacement does not count, because the holder may have failed to store it.
func checkNotSuperseded(view *state.View, c *certstate.IssueCertificate) *apierror.Error {
	isExpired := time.Now().UnixMilli() > c.Previous.ExpiresMs
	if isExpired && view.Replacements(&c.Previous, &c.Certificate) >= 2 {
		return apierror.New(protocol.CodeDenied, "this certificate has expired and was replaced twice, so it is not "+
			"renewed; use its latest renewal, or get a new one with 'waxwing cert enroll' or 'waxwing cert issue'")
	}
	return nil
}

// mayRenew checks what the policy says about the renewal of a client.
func mayRenew(s *policy.Subject, conn policy.Connection) *apierror.Error {
	if !s.HasAnyRight() {
		return apierror.New(protocol.CodeDenied,
			"the policy gives this identity no permission, so its certificate is not renewed; ask an admin for a permission")
	}
	if err := s.Requirements().Check(conn); err != nil {
		return apierror.New(protocol.CodeDenied, err.Error())
	}
	return nil
}

// signNext signs the successor of presented[0], unless the issuing CA expires too soon for it to last longer.
func (i *Issuer) signNext(who identity.ID, presented []*x509.Certificate, csr []byte) (*issued, *apierror.Error) {
	config := i.options.Config()
	r, fail := i.successor(config, who, presented)
	if fail != nil {
		return nil, fail
	}

	end := config.CA.Issuer().NotAfter
	if !end.After(presented[0].NotAfter) && !config.changesIssuer(presented[0]) {
		return nil, apierror.Invalid("the issuing CA expires at %s, so a renewal would not last longer; replace the CA "+
			"as docs/operations/enrollment.md describes", end.UTC().Format(time.RFC3339))
	}
	return i.sign(i.renewingCA(config, presented), r, csr)
}
