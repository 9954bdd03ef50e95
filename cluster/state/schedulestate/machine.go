package schedulestate

import (
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// ScheduleView is the part of a View that has the scheduled records.
type ScheduleView struct {
	scheduled         btree.Tree[topic.Offset, *Scheduled]        // by id
	dueByTarget       btree.Tree[string, *Scheduled]              // by targetKey
	dueByPublisher    btree.Tree[string, *Scheduled]              // by publisherKey
	firstDue          btree.Tree[string, *Scheduled]              // the earliest record of each publisher, by dueKey
	scheduledByOffset btree.Tree[topic.Offset, *Scheduled]        // by At
	scheduledFor      btree.Tree[topic.PartitionID, scheduleSize] // by Target
	scheduledBytes    uint64                                      // the sum of the bytes in scheduledFor
}

// scheduleSize is the size of some scheduled records.
type scheduleSize struct {
	records uint64
	bytes   uint64 // the sum of Scheduled.StoredBytes
}

// Machine changes a ScheduleView, and restores it from a checkpoint.
type Machine struct {
	*ScheduleView
	limits *apply.Limits

	counts, bytes *apply.Counter // the scheduled records of each identity, and their size
}

// New returns a machine for a view without scheduled records. It changes v, and nothing else.
func New(v *ScheduleView, limits *apply.Limits) *Machine {
	return &Machine{v, limits, apply.NewCounter(), apply.NewCounter()}
}

// Freeze prepares the view for being copied.
func (m *Machine) Freeze() {
	btree.Freeze(&m.scheduled)
	btree.Freeze(&m.dueByTarget)
	btree.Freeze(&m.dueByPublisher)
	btree.Freeze(&m.firstDue)
	btree.Freeze(&m.scheduledByOffset)
	btree.Freeze(&m.scheduledFor)
}

// CheckRoom checks whether an identity may schedule another record of this size.
func (m *Machine) CheckRoom(by string, bytes int) (apply.Result, bool) {
	if r, ok := m.counts.Check(by, 1, m.limits.Scheduled, m.limits.PrincipalScheduled, apply.LimitScheduled,
		"records that wait to be delivered"); !ok {
		return r, false
	}
	return m.bytes.Check(by, bytes, m.limits.ScheduledBytes, m.limits.PrincipalScheduledBytes, apply.LimitScheduledBytes,
		"bytes of records that wait to be delivered")
}

// Uses returns the use of the limits of the schedule.
func (m *Machine) Uses() []apply.Use {
	return []apply.Use{
		m.counts.Use(apply.LimitScheduled, m.limits.Scheduled, m.limits.PrincipalScheduled),
		m.bytes.Use(apply.LimitScheduledBytes, m.limits.ScheduledBytes, m.limits.PrincipalScheduledBytes),
	}
}

// count counts a scheduled record: n is 1 when it is added, -1 when it is removed.
func (m *Machine) count(s *Scheduled, n int) {
	m.counts.Add(s.By, n)
	m.bytes.Add(s.By, n*s.Bytes)
}

// Add adds a new record, and takes it over. It copies the credential, which may be empty.
func (m *Machine) Add(s *Scheduled, credential []byte) {
	s.credential = shareCredential(credential)
	m.putScheduled(s)
	m.count(s, 1)
}

// Move notes that a record is now stored at another offset of the schedule.
func (m *Machine) Move(s *Scheduled, to topic.Offset) {
	moved := *s
	moved.At = to
	m.putScheduled(&moved)
}

// Remove removes a record.
func (m *Machine) Remove(s *Scheduled) {
	m.removeScheduled(s)
	m.count(s, -1)
}

// lookupCost is about how many records of the schedule a pass visits in the time that it takes to remove one by its
// keys. It decides only the speed of a removal, not its result.
const lookupCost = 32

// RemoveFor removes the records for some partitions, and reports whether there were any.
func (m *Machine) RemoveFor(targets []topic.PartitionID) bool {
	count := 0
	for _, id := range targets {
		count += int(m.ScheduledFor(id))
	}
	if count == 0 {
		return false
	}

	uncount := func(s *Scheduled) { m.count(s, -1) }
	if count*lookupCost < m.ScheduleCount() {
		m.removeFewScheduled(targets, uncount)
	} else {
		m.removeManyScheduled(targets, uncount)
	}

	return true
}
