package state

import "github.com/waxwing-mq/waxwing/internal/btree"

// PreviewRevocations returns v with only those commands of a later entry applied that decide access: revocations,
// policy, members, tokens and issued certificates. A node without a quorum cannot apply the end of its log, but must
// respect the revocations there.
func (v *View) PreviewRevocations(l Limits, b []byte) *View {
	in, err := openEntry(b)
	for more := err == nil; more; {
		var cmd []byte
		cmd, more, _ = in.next() // An entry that Apply cannot read revokes nothing.
		switch kind(CommandKind(cmd)) {
		case kindRevoke, kindRevokeSince, kindRemoveMember, kindReplaceMember, kindCreateToken, kindRemoveToken,
			kindIssueCertificate, kindIssueLimitedCertificate, kindSetStandby, kindSetMember, kindSetPolicy,
			kindSetReadmittingPolicy:
			// These handlers use only the view, so a machine without partitions and producers is enough.
			m := &Machine{limits: l.withDefaults(), next: *v}
			m.connectSubjects()
			m.next.timeMs = max(m.next.timeMs, in.timeMs)
			_, _ = m.applyCommand(cmd, &Effects{})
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
	for r := range btree.All(&later.revocations) {
		if !view.listed(r) {
			btree.Set(&view.revocations, r.key(), r)
			added++
		}
	}

	view.revVersion = max(view.revVersion, later.revVersion)
	for t := range btree.All(&c.view.tokens) {
		now, ok := btree.Get(&later.tokens, string(t.Hash[:]))
		unusableLater := !ok || now.Used || now.Removed
		if t.open(view.timeMs) && unusableLater {
			removed := *t
			removed.Removed = true
			btree.Set(&view.tokens, string(t.Hash[:]), &removed)
		}
	}

	with.view = &view
	return &with, added
}
