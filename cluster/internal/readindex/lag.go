package readindex

import (
	"slices"
	"sync"
	"time"
)

const (
	sampleInterval = time.Second // the least time between two samples
	samplesMax     = 1024
)

// lagMeter measures how long committed entries wait on this node. It uses the read indexes that the node finds anyway,
// so it needs no other node's clock, and notices entries that have not even arrived.
type lagMeter struct {
	applied func() uint64

	mu      sync.Mutex
	waiting []sample // Guarded by mu. The oldest comes first.
}

// sample says that an entry was committed at a time or before.
type sample struct {
	index uint64
	at    time.Time
}

// note records that an entry is committed.
func (m *lagMeter) note(index uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.dropAppliedLocked()
	if len(m.waiting) > 0 {
		last := m.waiting[len(m.waiting)-1]
		if index <= last.index || time.Since(last.at) < sampleInterval {
			return
		}
	}

	// A node can be behind for days. Every second sample then goes, so that the rest still covers the whole time.
	if len(m.waiting) == samplesMax {
		for i := range samplesMax / 2 {
			m.waiting[i] = m.waiting[2*i]
		}
		m.waiting = m.waiting[:samplesMax/2]
	}

	m.waiting = append(m.waiting, sample{index, time.Now()})
}

func (m *lagMeter) lag() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.dropAppliedLocked()
	if len(m.waiting) == 0 {
		return 0
	}
	return time.Since(m.waiting[0].at)
}

func (m *lagMeter) dropAppliedLocked() {
	applied := m.applied()
	m.waiting = slices.DeleteFunc(m.waiting, func(s sample) bool { return s.index <= applied })
}
