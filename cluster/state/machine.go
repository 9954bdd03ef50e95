package state

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/importstate"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/cluster/state/policystate"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/cluster/state/schedulestate"
	"github.com/waxwing-mq/waxwing/cluster/state/segmentstate"
	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/cluster/state/txnstate"
	"github.com/waxwing-mq/waxwing/internal/format"
)

// Machine is the replicated state machine. It passes each command to its subject, or applies it as calls of several.
type Machine struct {
	ceilings apply.Limits
	view     atomic.Pointer[View] // what View hands out; never changed in place
	mu       sync.Mutex           // held by Apply and Adopt, so that other goroutines can read the subjects

	// trying lets one dry run at a time wait for mu. Otherwise Apply would wait for all of them, before each entry.
	trying sync.Mutex

	kafkaRoom atomic.Int64          // see KafkaRoom
	decoded   producerstate.Publish // reused for decoding each publish

	*subjects // owned by Apply
}

// subjects is all that entries change.
type subjects struct {
	next   View         // the view that the current entry builds
	limits apply.Limits // the ceilings, fitted to the memory of the nodes
	check  checker

	timeline     timeline.Machine
	topics       *topicstate.Machine
	producers    *producerstate.Machine
	transactions *txnstate.Machine
	groups       *groupstate.Machine
	schedule     *schedulestate.Machine
	certificates *certstate.Machine
	members      *memberstate.Machine
	policy       *policystate.Machine
	segments     *segmentstate.Machine
	tier         tierstate.Machine
	imports      *importstate.Machine

	topicCounts, partitionCounts *apply.Counter // by the creators of the topics
}

// newSubjects gives each subject its part of a view, and whatever else it may read or change. The subjects take over no
// partitions, producers or counts from v.
func newSubjects(v View, limits apply.Limits) *subjects {
	s := &subjects{next: v, limits: limits, topicCounts: apply.NewCounter(), partitionCounts: apply.NewCounter()}
	next := &s.next

	s.timeline = timeline.Machine{Point: &next.Point}
	s.topics = topicstate.New(&next.TopicView)
	s.producers = producerstate.New(&s.topics.Appender, &next.ImportView, &s.limits, next.inheritedEnd)
	s.transactions = txnstate.New(&next.TransactionView, &s.topics.Appender, &s.limits)
	s.groups = groupstate.New(&next.GroupView, &s.topics.Appender, &s.limits)
	s.schedule = schedulestate.New(&next.ScheduleView, &s.limits)
	s.certificates = certstate.New(&next.CertificateView, &next.Point, &s.limits)
	s.members = memberstate.New(&next.MemberView, &next.Point)
	s.policy = policystate.New(&next.PolicyView, &next.Point, &s.limits)
	s.segments = segmentstate.New(&next.SegmentView, &next.Point)
	s.tier = tierstate.Machine{TierView: &next.TierView}
	s.imports = importstate.New(&next.ImportView, &next.TopicView)

	s.check = checker{View: next, limits: &s.limits, parts: s.topics.Live, groups: &s.groups.Checker,
		topicCounts: &s.topicCounts.Shares, partitionCounts: &s.partitionCounts.Shares}
	return s
}

// New makes an empty machine. Limits must be equal on every node; the zero value is
// the default.
func New(l apply.Limits) *Machine {
	l = l.WithDefaults()
	m := &Machine{ceilings: l, subjects: newSubjects(View{}, l)}

	m.timeline.SetClusterVersion(format.First)
	m.timeline.SetEpoch(timeline.FirstEpoch)
	m.segments.SetActive(1)
	m.moveIDs(func(uint64) uint64 { return 1 })

	m.publishView()
	return m
}

// View returns the state after the last applied entry, in O(1). It never changes.
func (m *Machine) View() *View { return m.view.Load() }

// Adopt takes over the state of another machine with the same limits. Nobody may use the other machine afterwards. Like
// Apply, only one goroutine at a time may call it.
func (m *Machine) Adopt(other *Machine) {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.subjects = other.subjects
	m.fitLimits()
	m.kafkaRoom.Store(0) // The next entry sets it.
	m.publishView()
}

// Apply applies the entry b at a raft index, and adds its results and effects to e. Indexes must rise; they have gaps
// where the log has raft's own entries. The caller may reuse b afterwards.
//
// A refused command is a result, not an error. An error means that the entry is corrupt or from a newer version. A part
// of it may have been applied, so the machine must not be used any more, and the node stops.
func (m *Machine) Apply(index uint64, b []byte, e *apply.Effects) error {
	if index <= m.next.Applied() {
		return fmt.Errorf("entry %d does not follow entry %d, the last one applied", index, m.next.Applied())
	}

	in, err := openEntry(b)
	if err != nil {
		return err
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	// The limits scale with the memory of the smallest node, which the previous entry may have changed.
	m.fitLimits()
	m.timeline.BeginEntry(index, in.timeMs)
	m.next.chain = m.next.chain.Next(index, b)

	// Expiry follows log time instead of a timer, so that every replica forgets the same things at the same entry.
	m.producers.Expire()

	for n := 0; ; n++ {
		cmd, ok, err := in.next()
		if err != nil {
			return err
		}
		if !ok {
			break
		}

		r, err := m.applyCommand(cmd, e)
		if err != nil {
			return fmt.Errorf("command %d: %w", n, err)
		}
		e.Results = append(e.Results, r)
	}

	// The view is published only now, so readers see all commands of the entry or none.
	m.groups.Flush()
	m.topics.Flush()
	m.publishView()
	m.kafkaRoom.Store(int64(m.producers.KafkaRoom()))
	return nil
}

// fitLimits scales the limits for the next entry to the memory of the smallest node. They can be derived from the
// state, so checkpoints do not store them.
func (m *Machine) fitLimits() {
	m.limits = m.ceilings.ForMemory(m.next.LeastMemory())
	m.producers.FollowLimits(m.ceilings.Windows)
}

// publishView makes the built view the current one. Later changes of Machine.next do not affect it.
func (m *Machine) publishView() {
	m.topics.Freeze()
	m.transactions.Freeze()
	m.groups.Freeze()
	m.schedule.Freeze()
	m.certificates.Freeze()
	m.members.Freeze()
	m.imports.Freeze()

	v := m.next
	m.view.Store(&v)
}
