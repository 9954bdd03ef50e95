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

// Growth is what an identity wants to create.
type Growth struct {
	By                       string
	Topics, Partitions       uint32
	TopicsMax, PartitionsMax uint64 // as in CreateTopic
}

// TryGrowth is Try for the limits that several commands would reach together.
func (m *Machine) TryGrowth(g Growth) (_ Result, refused bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	r, ok := m.room(g.By, int(g.Topics), g.TopicsMax, g.Partitions, g.PartitionsMax, 0)
	return r, !ok
}
