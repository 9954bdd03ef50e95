package state

// PreviewRevocations returns v with the revocations, removed nodes and issued certificates of a later entry, and
// nothing else of it. A node without a quorum cannot apply the end of its log, but must respect what is revoked there.
func (v *View) PreviewRevocations(l Limits, b []byte) *View {
	in, err := openEntry(b)
	for more := err == nil; more; {
		var cmd []byte
		cmd, more, _ = in.next() // what Apply cannot read revokes nothing
		switch kind(CommandKind(cmd)) {
		case kindRevoke, kindRevokeSince, kindRemoveMember, kindReplaceMember, kindCreateToken, kindRemoveToken,
			kindIssueCertificate, kindSetStandby: // they use only the view
			m := &Machine{limits: l.withDefaults(), next: *v}
			m.next.timeMs = max(m.next.timeMs, in.timeMs)
			m.command(cmd, &Effects{})
			m.publishView()
			v = m.View()
		}
	}
	return v
}
