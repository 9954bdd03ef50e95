package state

// Try is a dry run: it reports whether a command would be refused as the next entry, at the log time nowMs, and with
// which result. Such a command need not enter the log. Try changes nothing, and any goroutine may call it.
func (m *Machine) Try(cmd []byte, nowMs int64) (_ Result, refused bool) {
	if rowOf(cmd).flags&tried == 0 {
		return Result{}, false
	}

	m.trying.Lock()
	defer m.trying.Unlock()

	m.mu.Lock()
	defer m.mu.Unlock()

	// The dry run gets its own view and cursors, but shares the partitions and the usage; see the flag tried.
	dryRun := &Machine{dryRun: true, ceilings: m.ceilings, next: *m.View(), parts: m.parts, usage: m.usage,
		producers: producerMachine{native: &producers{}, kafka: &producers{}},
		groups:    groupMachine{changedCursors: map[cursorKey]*Cursor{}}}
	dryRun.connectSubjects()
	dryRun.next.timeMs = max(dryRun.next.timeMs, nowMs)
	dryRun.fitLimits()

	r, err := dryRun.dispatch(cmd, &Effects{})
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

	r, ok := m.topics.checkTopicLimits(g.By, int(g.Topics), g.TopicsMax, g.Partitions, g.PartitionsMax, 0)
	return r, !ok
}
