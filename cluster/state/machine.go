package state

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Machine is the replicated state machine. It passes each command to its subject, and holds what spans subjects: the
// partitions that they append to, the limits and their usage, and the identity and time of the cluster.
type Machine struct {
	ceilings Limits
	view     atomic.Pointer[View] // what View hands out; never changed in place
	dryRun   bool                 // This machine is a throwaway copy for one call of Try.
	mu       sync.Mutex           // held by Apply and Adopt, so that Try can read parts and usage

	// trying lets one dry run at a time wait for mu. Otherwise Apply would wait for all of them, before each entry.
	trying sync.Mutex

	kafkaRoom atomic.Int64 // see KafkaRoom

	// Owned by Apply.
	limits Limits // the ceilings, fitted to the memory of the nodes
	next   View   // the view that the current entry builds
	parts  map[topic.PartitionID]*partition
	dirty  []*partition // the partitions that this entry has changed; see markDirty
	usage  usage
	slab   []byte // memory for the next stored batches

	// The subjects, also owned by Apply.
	topics       topicMachine
	producers    producerMachine
	transactions transactionMachine
	groups       groupMachine
	kafkaGroups  kafkaGroupMachine
	queues       queueMachine
	schedule     scheduleMachine
	certificates certificateMachine
	members      memberMachine
	segments     segmentMachine
	tier         tierMachine
	imports      importMachine
}

// New makes an empty machine. Limits must be equal on every node; the zero value is
// the default.
func New(l Limits) *Machine {
	m := &Machine{
		ceilings: l.withDefaults(),
		parts:    map[topic.PartitionID]*partition{},
		usage:    newUsage(),
		next: View{
			clusterVersion: format.First,
			epoch:          FirstEpoch,
			topicView:      topicView{nextPartition: 1, nextIncarnation: 1},
			groupView:      groupView{nextGroup: 1},
			segmentView:    segmentView{segment: 1},
		},
	}

	m.connectSubjects()
	m.limits = m.ceilings
	m.groups.changedCursors = map[cursorKey]*Cursor{}
	m.producers.keys = newIdempotencyKeys()
	m.producers.native = newProducers(m.ceilings)
	m.producers.kafka = newProducers(m.ceilings)
	m.producers.kafka.kafka = true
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

	m.next = other.next
	m.parts = other.parts
	m.dirty = other.dirty
	m.producers.native = other.producers.native
	m.producers.kafka = other.producers.kafka
	m.usage = other.usage
	m.segments.rotatedAt = other.segments.rotatedAt
	m.producers.keys = other.producers.keys
	m.kafkaRoom.Store(0) // The next entry sets it.
	m.publishView()
}

// Apply applies the entry b at a raft index, and adds its results and effects to e. Indexes must rise; they have gaps
// where the log has raft's own entries. The caller may reuse b afterwards.
//
// A refused command is a result, not an error. An error means that the entry is corrupt or from a newer version. A part
// of it may have been applied, so the machine must not be used any more, and the node stops.
func (m *Machine) Apply(index uint64, b []byte, e *Effects) error {
	if index <= m.next.applied {
		return fmt.Errorf("entry %d does not follow entry %d, the last one applied", index, m.next.applied)
	}

	in, err := openEntry(b)
	if err != nil {
		return err
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	// The limits scale with the memory of the smallest node, which the previous entry may have changed.
	m.fitLimits()
	m.next.applied = index
	m.next.chain = m.next.chain.Next(index, b)

	// Log time never falls, even if an entry has an earlier stamp. Expiry follows log time instead of a timer, so that
	// every replica forgets the same things at the same entry.
	m.next.timeMs = max(m.next.timeMs, in.timeMs)
	m.producers.expire(&m.next)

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
	m.flush()
	m.publishView()
	m.kafkaRoom.Store(int64(m.producers.kafka.leastRoom()))
	return nil
}

// flush copies the changed partitions and cursors into the view, once per entry.
func (m *Machine) flush() {
	m.groups.flushCursors()
	m.usage.endEntry()

	for _, part := range m.dirty {
		part.dirty = false
		if m.parts[part.id] == part { // The same entry may have deleted the partition.
			btree.Set(&m.next.partitions, part.id, part.snapshot())
		}
	}
	clear(m.dirty)
	m.dirty = m.dirty[:0]
}

// publishView makes the built view the current one.
func (m *Machine) publishView() {
	m.next.freeze()
	v := m.next
	m.view.Store(&v)
}
