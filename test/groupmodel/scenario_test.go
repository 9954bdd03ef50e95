package groupmodel

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
)

// scenario is one topic with its groups. The goroutine of the test runs its actions, and each member has its own.
type scenario struct {
	*world
	dice       dice
	name       string
	topic      string
	spec       client.TopicSpec
	behaviours []behaviour // of its jobs; a few at a time, so that one does not always hide the other
	ttl        time.Duration
	ackWait    time.Duration

	limits *limitedQueue // nil unless startLimitedQueue has made the scenario

	groups      []*group
	kafka       *kafkaGroup // nil = there is none
	heldBack    bool        // a tenant may rightly keep the queue from emptying
	wasRestored bool
	memberCount int
	failed      atomic.Bool

	mu      sync.Mutex // guards the records, and the models of the groups
	records []*record

	traceMu  sync.Mutex
	settings []string
	trace    []string
}

// group is a native consumer group.
type group struct {
	model
	name    string
	members []*member

	deadLetter string // its dead-letter topic, if it has one
	detached   int    // how many records there were when the group was last detached from its queue
}

// active reports whether the group must make progress.
func (g *group) active() bool { return len(g.members) > 0 && !g.paused }

func startScenario(w *world, number int) *scenario {
	d := dice{rand.New(rand.NewPCG(w.seed, uint64(number)+1))}
	s := &scenario{world: w, dice: d, name: fmt.Sprint("s", number), topic: fmt.Sprintf("jobs.s%d.secret", number)}

	s.spec.Partitions = pick[uint32](d, 1, 1, 2, 3)
	if w.hasTiers && !d.oneIn(4) {
		s.spec.Tiered = true
		s.spec.LocalAge = pick(d, time.Second, 3*time.Second)
	} else {
		s.spec.Queue = d.oneIn(2)
	}
	switch d.IntN(12) {
	case 0:
		s.spec.MaxRecords = pick[uint64](d, 1, 5, 100)
		if s.spec.Queue { // It would refuse publishes, which startLimitedQueue covers.
			s.spec.MaxRecords = 0
		}
	case 1:
		s.spec.MaxAge = 5 * time.Second
	}

	s.ttl = pick(d, 0, 2*time.Second)
	if !s.spec.Queue && !s.spec.Tiered && s.spec.MaxRecords == 0 && d.oneIn(4) {
		s.spec.Compact = true
		s.spec.CompactWithin = time.Second
		s.ttl = 0 // A compacted topic refuses a time to live.
	}

	s.ackWait = pick(d, time.Second, 2*time.Second)
	if d.oneIn(20) {
		s.ackWait = pick(d, 5*time.Second, 6*time.Second, 30*time.Second)
	}
	for range 2 {
		s.behaviours = append(s.behaviours, pick(d, fails, fails, fails, fails, rejects, rejects, releases, lingers,
			postpones, postpones, publishes, hangs, panics, crashes))
	}

	s.noteSettings("topic: %d partitions, queue %v, compact %v, local_age %v, max_records %d, max_age %v, erasure %v",
		s.spec.Partitions, s.spec.Queue, s.spec.Compact, s.spec.LocalAge, s.spec.MaxRecords, s.spec.MaxAge, w.erases)

	if s.spec.Queue && d.oneIn(3) { // This group is older than its queue.
		s.createKafkaGroup()
	}
	if s.spec.Queue && d.oneIn(4) {
		s.widenGroupOfAdmin()
	}
	_, err := w.admin.Topics().Create(w.t.Context(), s.topic, s.spec)
	clienttest.Check(w.t, err)

	// The next join would bind the group anyway, and hide that the new queue has overlooked it.
	poll.Until(w.t, "the review of "+s.topic, 100*time.Millisecond, cleanupTime, s.compareBinding)

	if !d.oneIn(4) {
		s.activateGroups()
	}
	return s
}

// createGroups creates all groups before the first one starts to work, as a queue requires.
func (s *scenario) createGroups() {
	for range pick(s.dice, 1, 1, 2) {
		s.createGroup()
	}
	if s.kafka == nil && s.dice.oneIn(4) && s.calm() {
		s.createKafkaGroup()
	}
}

func (s *scenario) createGroup() {
	d := s.dice
	g := &group{name: fmt.Sprintf("%s-g%d", s.name, len(s.groups))}
	g.model = model{
		ackWait:     s.ackWait,
		backoff:     pick(d, []time.Duration{0}, []time.Duration{100 * time.Millisecond, 2 * time.Second}),
		maxDeliver:  pick[uint64](d, 0, 1, 1, 2, 3),
		maxInFlight: pick[uint64](d, 0, 0, 0, 0, 1, 3),
		byKey:       d.oneIn(3),
		filtered:    d.oneIn(3) && (len(s.groups) > 0 || !s.spec.Queue),
		mayRemove:   func(r *record) bool { return s.mayRemove(r) || r.id < g.detached },
	}
	if d.oneIn(20) || s.spec.Tiered && d.oneIn(4) {
		g.backoff = []time.Duration{8 * time.Second, 0}
	}
	if !s.calm() {
		g.faulty = s.heal != nil
		g.disturb(recoveryTime)
	}

	spec := client.GroupSpec{Topics: []string{pick(d, s.topic, "jobs."+s.name+".>")}, AckWait: g.ackWait,
		Backoff: g.backoff, MaxDeliver: g.maxDeliver, MaxInFlight: g.maxInFlight}
	if g.byKey {
		spec.Order = client.OrderKey
	}
	if g.filtered {
		spec.Filters = []client.HeaderFilter{{Name: "marked", Value: []byte("true")}}
	}
	if d.oneIn(3) {
		spec.DeadLetter = "dead." + g.name
		g.deadLetter = spec.DeadLetter
		deadSpec := client.TopicSpec{Queue: d.oneIn(2)}
		s.must("create the dead-letter topic", func(ctx context.Context) error {
			return clienttest.ErrOf(s.admin.Topics().CreateIfMissing(ctx, spec.DeadLetter, deadSpec))
		})
	}

	s.noteSettings("%s: %+v", g.name, spec)
	s.logf("create %s", g.name)
	s.must("create a group", func(ctx context.Context) error {
		return clienttest.ErrOf(s.admin.Groups().Create(ctx, g.name, spec, client.Earliest()))
	})
	s.startAtEarliest(g)
	s.groups = append(s.groups, g)
}

// startAtEarliest gives a group without members a job for each record that the topic still has.
func (s *scenario) startAtEarliest(g *group) {
	topic := s.showTopic()

	s.mu.Lock()
	defer s.mu.Unlock()

	// Erasure also takes the settled records of a queue that lie behind a dead one.
	mayBeFinished := map[*record]bool{}
	for _, r := range s.records {
		needs := func(other *group) bool {
			return r.id < len(other.jobs) && (other.owes(other.jobs[r.id]) || other.jobs[r.id].status == dead)
		}
		if s.spec.Queue && r.id < len(g.jobs) && !slices.ContainsFunc(s.groups, needs) {
			r.consumed = true
			mayBeFinished[r] = !s.kafka.needs(r)
		}
	}

	g.jobs = nil
	g.lost, g.erased = 0, 0
	for _, r := range s.records {
		j := g.newJob(r)
		j.ackSent = mayBeFinished[r] || r.consumed && s.erases // The group need not get it again.
		if isDeleted(r, topic) {
			j.status = dismissed
		}
		g.jobs = append(g.jobs, j)
	}
}

// activateGroups sees to it that the groups exist, have a member and are not paused.
func (s *scenario) activateGroups() {
	if len(s.groups) == 0 {
		s.createGroups()
	}
	for _, g := range s.groups {
		if g.paused {
			s.togglePause(g)
		}
		if len(g.members) == 0 {
			s.startMember(g)
		}
	}
}

// anyNode is for a cluster in which all nodes run.
func (s *scenario) anyNode() *brokertest.Node { return s.cluster.Nodes[pick(s.dice, s.cluster.IDs...)] }

// must sends a request that is safe to repeat. It may fail only during a fault, and not for long.
func (s *scenario) must(what string, request func(context.Context) error) {
	for began := time.Now(); ; time.Sleep(time.Second) {
		calm := s.calm()
		err := request(s.t.Context())
		if err == nil {
			return
		}
		if calm || time.Since(began) > 3*time.Minute {
			s.report(fmt.Errorf("%s: %w", what, err))
			s.t.FailNow()
		}
	}
}

func (s *scenario) locked(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

func (s *scenario) noteSettings(format string, args ...any) {
	s.traceMu.Lock()
	defer s.traceMu.Unlock()
	s.settings = append(s.settings, fmt.Sprintf(format, args...))
}

func (s *scenario) logf(format string, args ...any) {
	s.traceMu.Lock()
	defer s.traceMu.Unlock()
	s.trace = append(s.trace, fmt.Sprintf("%8.3f ", time.Since(s.began).Seconds())+fmt.Sprintf(format, args...))
}

// report fails the test unless err is nil. A scenario reports only its first failure, since others follow from it.
func (s *scenario) report(err error) {
	if err == nil {
		return
	}
	alreadyFailed := s.failed.Swap(true)
	if alreadyFailed {
		return
	}
	s.logf("failure")

	s.traceMu.Lock()
	defer s.traceMu.Unlock()
	trace := s.trace[max(0, len(s.trace)-*traceLines):]
	s.t.Errorf("seed %d, %s: %v\n%s\n%s\nrepeat it with: go test ./test/groupmodel -first-seed %d -seeds 1",
		s.seed, s.name, err, strings.Join(s.settings, "\n"), strings.Join(trace, "\n"), s.seed)
}

// reportIn is report for a failure in one group.
func (s *scenario) reportIn(g *group, err error) {
	if err != nil {
		s.report(fmt.Errorf("%w, in %s", err, g.name))
	}
}
