package state

// PreviewRevocations returns v with the revocations, policy, members and issued certificates of a later entry, and
// nothing else of it. A node without a quorum cannot apply the end of its log, but must respect what is revoked there.
func (v *View) PreviewRevocations(l Limits, b []byte) *View {
	in, err := openEntry(b)
	for more := err == nil; more; {
		var cmd []byte
		cmd, more, _ = in.next() // what Apply cannot read revokes nothing
		switch kind(CommandKind(cmd)) {
		case kindRevoke, kindRevokeSince, kindRemoveMember, kindReplaceMember, kindCreateToken, kindRemoveToken,
			kindIssueCertificate, kindSetStandby, kindSetMember, kindSetPolicy: // they use only the view
			m := &Machine{limits: l.withDefaults(), next: *v}
			m.next.timeMs = max(m.next.timeMs, in.timeMs)
			_, _ = m.command(cmd, &Effects{})
			m.publishView()
			v = m.View()
		}
	}

	return v
}

// WithRevocations returns the same state with the revocations of a later one added, and how many these are. Tokens that
// were used or removed by then are removed.
func (c *Checkpoint) WithRevocations(later *View) (_ *Checkpoint, added int) {
	with, view := *c, *c.view
	for r := range later.revocations.all() {
		if !view.listed(r) {
			view.revocations.set(r.key(), r)
			added++
		}
	}

	view.revVersion = max(view.revVersion, later.revVersion)
	for t := range c.view.tokens.all() {
		if now, ok := later.tokens.get(string(t.Hash[:])); t.open(view.timeMs) && (!ok || now.Used || now.Removed) {
			removed := *t
			removed.Removed = true
			view.tokens.set(string(t.Hash[:]), &removed)
		}
	}

	with.view = &view
	return &with, added
}
