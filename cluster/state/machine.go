package state

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Machine is the replicated state machine.
type Machine struct {
	ceilings Limits
	view     atomic.Pointer[View] // what View hands out; never changed in place
	dryRun   bool                 // This machine is a throwaway copy for one call of Try.
	mu       sync.Mutex           // held by Apply and Adopt, so that Try can read parts and usage

	// Owned by Apply.
	limits         Limits // the ceilings, fitted to the memory of the nodes
	next           View   // the view that the current entry builds
	parts          map[topic.PartitionID]*partition
	dirty          []*partition // the partitions that this entry has changed; see markDirty
	producers      *producers
	kafkaProducers *producers // see kafkaProducersSince
	keys           *idempotencyKeys
	changedCursors map[cursorKey]*Cursor // changed in this entry, not in the view yet
	usage          usage
	rotatedAt      uint64        // the last entry that ended a segment
	slab           []byte        // memory for the next stored batches
	decoded        Publish       // reused for decoding each publish
	results        []BatchResult // preallocated results that newResults hands out
}

// New makes an empty machine. Limits must be equal on every node; the zero value is
// the default.
func New(l Limits) *Machine {
	m := &Machine{
		ceilings:       l.withDefaults(),
		parts:          map[topic.PartitionID]*partition{},
		changedCursors: map[cursorKey]*Cursor{},
		usage:          newUsage(),
		keys:           newIdempotencyKeys(),
		next: View{
			clusterVersion:  format.First,
			epoch:           FirstEpoch,
			nextPartition:   1,
			nextIncarnation: 1,
			nextGroup:       1,
			segment:         1,
		},
	}

	m.limits = m.ceilings
	m.producers = newProducers(m.ceilings)
	m.kafkaProducers = newProducers(m.ceilings)
	m.kafkaProducers.kafka = true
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
	m.producers = other.producers
	m.kafkaProducers = other.kafkaProducers
	m.usage = other.usage
	m.rotatedAt = other.rotatedAt
	m.keys = other.keys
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
	m.producers.expire(m.next.timeMs)
	m.kafkaProducers.expire(m.next.timeMs)
	m.keys.expire(&m.next)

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
	return nil
}

// flush copies the changed partitions and cursors into the view, once per entry.
func (m *Machine) flush() {
	m.flushCursors()
	m.usage.endEntry()

	for _, part := range m.dirty {
		part.dirty = false
		if m.parts[part.id] == part { // The same entry may have deleted the partition.
			btree.Set(&m.next.parts, part.id, part.snapshot())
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
