package groupmodel

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"
)

// The ways in which a job ends its member.
var (
	errCrash = errors.New("crash")
	errPanic = errors.New("panic")
)

// member is a worker that a supervisor starts again whenever it ends.
type member struct {
	scenario *scenario
	group    *group
	name     string
	style    string // "Consume", "Fetch" or "HTTPS"
	width    int    // how many records it asks for at once
	node     int    // the index of the node that it tries first
	stop     func() // waits until it has ended

	mu      sync.Mutex
	conns   []net.Conn // Guarded by mu.
	crashed bool       // Guarded by mu. It cannot connect until it starts again.
}

// lease is a delivery in any protocol.
type lease struct {
	*run
	settle  func(context.Context, behaviour) error // returns nil if the broker has confirmed the settlement
	abandon func()                                 // stops extending the lease
	publish func(context.Context)                  // publishes through the member's own connection; may be nil
}

func (s *scenario) startMember(g *group) {
	const membersMax = 3
	if len(g.members) == membersMax {
		return
	}
	s.memberCount++
	m := &member{scenario: s, group: g, name: fmt.Sprintf("%s-m%d", g.name, s.memberCount), node: s.dice.IntN(3),
		style: pick(s.dice, "Consume", "Consume", "Fetch", "Fetch", "HTTPS"), width: pick(s.dice, 1, 4, 100)}
	s.noteSettings("%s: %s of %d on %s", m.name, m.style, m.width, s.nodeID(m.node))
	s.logf("%s starts", m.name)
	s.locked(func() { g.allow(0) })

	newProcess := m.nativeProcess
	if m.style == "HTTPS" {
		newProcess = m.httpsProcess
	}
	process := newProcess()

	ctx, cancel := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	running.Go(func() { m.supervise(ctx, process) })
	m.stop = func() {
		cancel()
		running.Wait()
	}
	s.t.Cleanup(m.stop)
	g.members = append(g.members, m)
}

func (m *member) supervise(ctx context.Context, process func(context.Context) error) {
	for !m.scenario.failed.Load() {
		err := process(ctx)
		m.scenario.logf("%s ends: %v", m.name, err)
		m.disconnect(false)
		if !pause(ctx, 300*time.Millisecond) {
			return
		}
	}
}

// stopMember stops a member in good order.
func (s *scenario) stopMember(g *group) {
	if len(g.members) == 0 {
		return
	}
	i := s.dice.IntN(len(g.members))
	m := g.members[i]
	g.members = slices.Delete(g.members, i, i+1)

	s.logf("%s is told to stop", m.name)
	if m.style == "HTTPS" { // If the answer to its take is lost, that counts as a delivery.
		s.locked(func() { g.disturb(time.Second) })
	}
	m.stop()
	s.locked(func() { g.allow(0) })
}

// disconnectMember breaks the connection of a member, which is back at once.
func (s *scenario) disconnectMember(g *group) {
	if len(g.members) == 0 {
		return
	}
	m := pick(s.dice, g.members...)

	s.logf("%s loses its connection", m.name)
	s.locked(func() { g.disturb(time.Second) })
	m.mu.Lock()
	defer m.mu.Unlock()
	m.closeConnsLocked()
}

func (m *member) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := m.scenario.cluster.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.conns = append(m.conns, conn)
	if m.crashed {
		m.closeConnsLocked()
	}
	return conn, nil
}

func (m *member) disconnect(crashed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.crashed = crashed
	m.closeConnsLocked()
}

func (m *member) closeConnsLocked() {
	for _, conn := range m.conns {
		conn.Close()
	}
	m.conns = nil
}

// receive tells the model of a delivery.
func (m *member) receive(body []byte, at place, attempt uint64) *run {
	s, g := m.scenario, m.group
	s.mu.Lock()
	defer s.mu.Unlock()

	r := s.recordOf(body)
	if r == nil { // The scenario has failed already.
		return &run{job: &job{record: &record{}}, behaviour: succeeds}
	}
	s.locate(r, at)
	started, err := g.start(g.jobs[r.id], attempt)
	s.logf("%s gets #%d, attempt %d", m.name, r.id, attempt)
	s.reportIn(g, err)
	return started
}

// workThrough runs jobs one after the other. It returns an error if one of them has ended the member.
func (m *member) workThrough(ctx context.Context, leases []lease) (end error) {
	for _, l := range leases {
		stored := false
		if end == nil {
			stored, end = m.work(ctx, l)
		}
		l.abandon()
		m.scenario.locked(func() {
			m.group.finish(l.run, stored)
			if stored && l.behaviour == releases {
				m.group.noteRelease(l.run)
			}
		})
	}
	return end
}

// noteRelease notes that the broker has confirmed a release. The job has started, so it must outlast its TTL.
func (m *model) noteRelease(r *run) {
	if m.safeSince(r.started) && !r.job.culprit && !r.started.Before(r.job.opened) {
		r.job.retried = true
	}
}

// work runs one job. If ctx ends, the member's process has ended.
func (m *member) work(ctx context.Context, l lease) (stored bool, end error) {
	s := m.scenario
	switch {
	case l.behaviour == lingers:
		pause(ctx, l.job.workTime)
	case l.behaviour == publishes && l.publish != nil:
		l.publish(ctx)
	}
	if ctx.Err() != nil {
		return false, ctx.Err()
	}

	s.logf("%s: #%d %s", m.name, l.job.id, l.behaviour)
	s.locked(func() { m.group.conclude(l.run) })
	switch l.behaviour {
	case hangs:
		return false, nil
	case crashes:
		m.disconnect(true)
		return false, errCrash
	case panics:
		return false, errPanic
	}

	err := l.settle(ctx, l.behaviour)
	if err != nil && !errors.Is(err, errUnconfirmed) {
		s.logf("%s settles #%d: %v", m.name, l.job.id, err)
	}
	return err == nil, nil
}
