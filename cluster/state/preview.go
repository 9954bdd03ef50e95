package state

import (
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
)

// PreviewRevocations returns v with only those commands of a later entry applied that decide access: revocations,
// policy, members, tokens and issued certificates. A node without a quorum cannot apply the end of its log, but must
// respect the revocations there.
func (v *View) PreviewRevocations(l apply.Limits, b []byte) *View {
	in, err := openEntry(b)
	for more := err == nil; more; {
		var cmd []byte
		cmd, more, _ = in.next() // An entry that Apply cannot read revokes nothing.
		switch kind(CommandKind(cmd)) {
		case kindRevoke, kindRevokeSince, kindRemoveMember, kindReplaceMember, kindCreateToken, kindRemoveToken,
			kindIssueCertificate, kindIssueLimitedCertificate, kindSetStandby, kindSetMember, kindSetPolicy,
			kindSetReadmittingPolicy:
			// These handlers use only the view, so a machine without partitions and producers is enough.
			m := &Machine{subjects: newSubjects(*v, l.WithDefaults())}
			m.timeline.BeginEntry(v.Applied(), in.timeMs)
			_, _ = m.applyCommand(cmd, &apply.Effects{})
			m.publishView()
			v = m.View()
		}
	}

	return v
}

// WithRevocations returns the checkpoint with the revocations of a later state added, and their number. It also removes
// the tokens that were used or removed by then. So a restore to an earlier point undoes neither.
func (c *Checkpoint) WithRevocations(later *View) (_ *Checkpoint, added int) {
	with, view := *c, *c.view
	with.view = &view

	certificates := certstate.New(&view.CertificateView, &view.Point, nil)
	return &with, certificates.AdoptRevocations(&later.CertificateView)
}
