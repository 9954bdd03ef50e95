package issuer

import (
	"context"
	"crypto/x509"
	"maps"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// allowWithoutQuorum checks the renewal of a node's certificate against this node's disk, and keeps it for Run.
func (i *Issuer) allowWithoutQuorum(node string, issuers []*x509.Certificate,
	c *state.IssueCertificate) *apierror.Error {
	view, err := cluster.PreviewRevocations(i.options.Replica)
	if err != nil {
		return apierror.From(i.options.Logger, err)
	}
	if member, _ := view.Member(node); member.Removed {
		return apierror.New(protocol.CodeIdentity, "node "+node+" was removed from the cluster; join it again first")
	}
	if view.Revoked(&c.Previous) {
		return apierror.New(protocol.CodeRevoked, state.RevokedLineage)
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

	valid := slices.DeleteFunc(slices.Clone(i.unrecorded[node]), func(old *state.IssueCertificate) bool {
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
	unrecordedMax  = state.LineageMax / 2 // valid certificates of one node
	recordInterval = time.Second
)

// Run records the certificates that were renewed without a quorum once there is one, until ctx ends.
func (i *Issuer) Run(ctx context.Context) error {
	for range tick.Every(ctx, recordInterval) {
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

// recordLate reports whether the log has decided about the certificate.
func (i *Issuer) recordLate(ctx context.Context, c *state.IssueCertificate) bool {
	a, fail := i.catchUp(ctx)
	if fail != nil {
		return false
	}

	r, _, err := i.options.Replica.SubmitAndWait(ctx, a.Version(), state.Encode(c))
	if err == nil && !r.Status.Done() {
		i.options.Logger.Warn("a certificate that was renewed without a quorum cannot be recorded",
			"identity", c.Certificate.Principal, "serial", c.Certificate.Serial, "reason", r.Text)
	}

	if err == nil && r.Status == state.StatusRevoked { // the old key may be revoked, which does not cover the new one
		_, _, err = i.options.Replica.SubmitAndWait(ctx, a.Version(), state.Encode(&state.Revoke{
			By: string(i.options.Identity.Self().Principal),
			Entry: state.Revocation{Kind: state.RevokeSerial, Value: c.Certificate.Serial, Issuer: c.Certificate.Issuer,
				Reason: "renewal of a revoked certificate"}}))
	}
	return err == nil
}

func (i *Issuer) forget(node string, recorded *state.IssueCertificate) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if list := i.unrecorded[node]; len(list) > 0 && list[0] == recorded {
		i.unrecorded[node] = list[1:]
	}
}
