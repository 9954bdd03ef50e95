package issuer

import (
	"context"
	"crypto/x509"
	"maps"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// allowWithoutQuorum checks the renewal of a node's certificate against the revocations and removals on this node's
// disk. If it allows the renewal, it keeps the command for Run to record later. Without this exception, nodes with
// expired certificates could never form a quorum again.
func (i *Issuer) allowWithoutQuorum(node string, issuers []*x509.Certificate,
	c *certstate.IssueCertificate) *apierror.Error {
	view, err := cluster.PreviewRevocations(i.options.Replica)
	if err != nil {
		return apierror.From(i.options.Logger, err)
	}
	if fail := checkNotRemoved(view, node); fail != nil {
		return fail
	}
	if fail := checkNotSuperseded(view, c); fail != nil {
		return fail
	}
	if view.Revoked(&c.Previous) {
		return apierror.New(protocol.CodeRevoked, certstate.RevokedRenewalChain)
	}

	for _, issuer := range issuers {
		if described := Describe("", issuer); view.Revoked(&described) {
			return apierror.New(protocol.CodeRevoked, "the certificate of its issuer is revoked; get a new certificate")
		}
	}

	if own := Describe(i.options.Identity.Self().Principal, i.options.Identity.Leaf()); view.Revoked(&own) {
		return apierror.New(protocol.CodeNoQuorum, "this node is revoked; ask another issuing node")
	}

	i.mu.Lock()
	defer i.mu.Unlock()

	// Expired certificates and earlier tries with the same key do not count towards the limit. The list is copied, because
	// Run reads it without the lock.
	valid := slices.DeleteFunc(slices.Clone(i.unrecorded[node]), func(old *certstate.IssueCertificate) bool {
		return old.Certificate.ExpiresMs < time.Now().UnixMilli() || old.Certificate.SPKI == c.Certificate.SPKI
	})
	if len(valid) >= unrecordedMax {
		return apierror.New(protocol.CodeLimit,
			"node "+node+" was renewed too often without a quorum; check its clock and its disk")
	}

	i.unrecorded[node] = append(valid, c)
	return nil
}

const (
	unrecordedMax  = certstate.RenewalChainMax / 2 // the most valid certificates of one node that wait to be recorded
	recordInterval = time.Second
)

// Run records the certificates that were renewed without a quorum, as soon as there is a quorum again. It also keeps
// the keys of OIDC issuers current. It runs until ctx ends.
func (i *Issuer) Run(ctx context.Context) error {
	stop := tick.Start(ctx, i.keyring.Run)
	defer stop()

	for range tick.Aligned(ctx, recordInterval) {
		i.mu.Lock()
		unrecorded := maps.Clone(i.unrecorded)
		i.mu.Unlock()
		for node, list := range unrecorded {
			if len(list) > 0 && i.recordLate(ctx, list[0]) {
				i.forget(node, list[0])
			}
		}
	}
	return nil
}

// recordLate tries to record a certificate, and reports whether the log has decided about it, for or against.
func (i *Issuer) recordLate(ctx context.Context, c *certstate.IssueCertificate) bool {
	authority, fail := i.catchUp(ctx)
	if fail != nil {
		return false
	}

	r, _, err := i.options.Replica.SubmitAndWait(ctx, authority.Version(), state.Encode(c))
	if err == nil && !r.Status.Done() {
		i.options.Logger.Warn("a certificate that was renewed without a quorum cannot be recorded in the list of issued "+
			"certificates, and this is not retried; if the reason is a revocation, give that node a new certificate",
			"identity", c.Certificate.Principal, "serial", c.Certificate.Serial, "reason", r.Text)
	}

	// The old certificate turns out to be revoked, but its successor is already in use. A revocation of the old key does
	// not cover the new one, so the successor is revoked as well.
	if err == nil && r.Status == apply.StatusRevoked {
		_, _, err = i.options.Replica.SubmitAndWait(ctx, authority.Version(), state.Encode(&certstate.Revoke{
			By: string(i.options.Identity.Self().Principal),
			Entry: certstate.Revocation{Kind: protocol.RevokeSerial, Value: c.Certificate.Serial, Issuer: c.Certificate.Issuer,
				Reason: "renewal of a revoked certificate"}}))
	}
	return err == nil
}

func (i *Issuer) forget(node string, recorded *certstate.IssueCertificate) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if list := i.unrecorded[node]; len(list) > 0 && list[0] == recorded {
		i.unrecorded[node] = list[1:]
	}
}
