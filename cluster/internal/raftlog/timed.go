package raftlog

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// SlowAppend is the time of an append from which a disk counts as slow. Even a spinning disk takes a tenth of it.
	SlowAppend = 100 * time.Millisecond

	latencyPeriod     = 2 * time.Second  // The appends of such a period are averaged.
	latencySpan       = 10 * time.Second // A Latency covers at least this much time,
	latencyPeriodsMin = 3                // and this many periods.
	latencyAgeMax     = time.Minute      // Older appends are forgotten.

	// timePerMiB is deducted for the size of an append, so that bulk writes do not make a disk look slow.
	timePerMiB = 20 * time.Millisecond
)

// Latency says how long the appends of the last ten seconds or more have taken: on average in the best two seconds,
// and in the worst. Both are 0 if there were too few appends.
type Latency struct {
	Best, Worst time.Duration
}

// IsSlow reports whether the disk was slow all the time. One slow append does not make it so.
func (l Latency) IsSlow() bool { return l.Best >= SlowAppend }

// Timed measures the appends to a raft log. It is safe for concurrent use.
type Timed struct {
	raft.LogStore

	mu      sync.Mutex
	periods []period  // Guarded by mu. The oldest comes first, and the last may not be over.
	running int       // Guarded by mu. The appends that have not returned.
	lastEnd time.Time // Guarded by mu. When the last append returned.
}

// period sums the appends that have ended within latencyPeriod after the first of them.
type period struct {
	start time.Time
	total time.Duration
	count int
}

// IsMonotonic implements raft.MonotonicLogStore.
func (t *Timed) IsMonotonic() bool {
	m, ok := t.LogStore.(raft.MonotonicLogStore)
	return ok && m.IsMonotonic()
}

// StoreLogs implements raft.LogStore.
func (t *Timed) StoreLogs(logs []*raft.Log) error {
	bytes := 0
	for _, l := range logs {
		bytes += len(l.Data)
	}
	allowance := timePerMiB * time.Duration(bytes) / (1 << 20)

	t.mu.Lock()
	t.running++
	t.mu.Unlock()

	start := time.Now()
	err := t.LogStore.StoreLogs(logs)

	// The minimum keeps a very fast disk apart from one of which nothing is known.
	t.onAppended(max(time.Since(start)-allowance, time.Microsecond))
	return err
}

func (t *Timed) onAppended(took time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.running--
	t.lastEnd = time.Now()
	if len(t.periods) == 0 || t.periods[len(t.periods)-1].isOver() {
		t.periods = slices.DeleteFunc(t.periods, period.isOld)
		t.periods = append(t.periods, period{start: t.lastEnd})
	}

	current := &t.periods[len(t.periods)-1]
	current.total += took
	current.count++
}

func (p period) isOver() bool { return time.Since(p.start) >= latencyPeriod }
func (p period) isOld() bool  { return time.Since(p.start) > latencyAgeMax }

// WasBusy reports whether entries have waited for the disk within the given time.
func (t *Timed) WasBusy(within time.Duration) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.running > 0 || time.Since(t.lastEnd) <= within
}

// Latency returns how long the latest appends have taken.
func (t *Timed) Latency() Latency {
	t.mu.Lock()
	defer t.mu.Unlock()

	var means []time.Duration
	var newest time.Time
	for _, p := range slices.Backward(t.periods) {
		if !p.isOver() || p.isOld() {
			continue
		}
		if newest.IsZero() {
			newest = p.start
		}

		means = append(means, p.total/time.Duration(p.count))
		if len(means) >= latencyPeriodsMin && newest.Sub(p.start) >= latencySpan {
			return Latency{Best: slices.Min(means), Worst: slices.Max(means)}
		}
	}
	return Latency{}
}
