package state

// tried are the commands that Try judges. Their handlers may change the view freely. Before they change the
// partitions or the usage, which a trial shares with its machine, they return if Machine.trial is set.
//
// Publishes are not among them, because their outcome depends on earlier ones that are still on their way.
var tried = map[kind]bool{
	kindCreateTopic: true, kindCreateTopics: true, kindAlterTopic: true, kindDeleteTopic: true,
	kindCreateGroup: true, kindAlterGroup: true, kindPauseGroup: true, kindResetGroup: true, kindDeleteGroup: true,
	kindReplayDead: true, kindPurgeDead: true, kindCommitOffsets: true, kindDeleteKafkaGroup: true,
	kindSetGeneration: true, kindDeleteOffsets: true, kindCancelScheduled: true,
	kindSetPolicy: true, kindRevoke: true, kindCreateToken: true, kindIssueCertificate: true,
	kindRevokeSince: true, kindRemoveToken: true,
}

// Try reports whether a command would be refused as the next entry, at the log time nowMs, and with which result. It
// changes nothing, and any goroutine may call it.
func (m *Machine) Try(cmd []byte, nowMs int64) (_ Result, refused bool) {
	if !tried[kind(CommandKind(cmd))] {
		return Result{}, false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	trial := &Machine{trial: true, ceilings: m.ceilings, next: *m.View(), parts: m.parts, usage: m.usage,
		producers: &producers{}, changedCursors: map[cursorKey]*Cursor{}}
	trial.next.timeMs = max(trial.next.timeMs, nowMs)
	trial.fitLimits()
	r, err := trial.dispatch(cmd, &Effects{})
	return r, err == nil && !r.Status.Done()
}
