package state

// Try reports whether a command would be refused as the next entry, at the log time nowMs, and with which result. It
// changes nothing, and any goroutine may call it.
func (m *Machine) Try(cmd []byte, nowMs int64) (_ Result, refused bool) {
	if rowOf(cmd).flags&tried == 0 {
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
