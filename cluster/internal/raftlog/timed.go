package raftlog

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

const (
	// SlowAppend is the time of an append from which a disk counts as slow. Even a spinning disk takes a tenth of it.
	SlowAppend = 100 * time.Millisecond

	latencyPeriod = 2 * time.Second  // The appends of such a period are averaged.
	latencySpan   = 10 * time.Second // A Latency covers at least this much time.
	latencyAgeMax = 10 * time.Minute // Older appends are forgotten.

	// A disk is mostly slow if slow appends have taken mostlySlowMin of the last mostlySlowSpan. It is well
	// again once its appends have been quick for recoveryMin.
	mostlySlowSpan = time.Minute
	mostlySlowMin  = 36 * time.Second
	recoveryMin    = 5 * time.Second

	// timePerMiB is deducted for the size of an append, so that bulk writes do not make a disk look slow.
	timePerMiB = 20 * time.Millisecond
)

// Latency says how long the appends of the last ten seconds or more have taken: on average in the best two seconds,
// and in the worst. Both are 0 if there were too few appends.
type Latency struct {
	Best, Worst time.Duration

	// Mostly is the mean of the slow appends, if these have taken most of the last minute. Otherwise it is 0.
	Mostly time.Duration
}

// IsSlow reports whether the disk was slow all the time. One slow append does not make it so.
func (l Latency) IsSlow() bool { return l.Best >= SlowAppend }

// SlowWrite returns how long an append takes on a disk that is slow all or most of the time. For others it returns 0.
func (l Latency) SlowWrite() time.Duration {
	if l.IsSlow() {
		return l.Best
	}
	return l.Mostly
}

// Timed measures the appends to a raft log. It is safe for concurrent use.
type Timed struct {
	raft.LogStore

	mu      sync.Mutex
	periods []period  // Guarded by mu. The oldest comes first, and the last may not be over.
	running int       // Guarded by mu. The appends that have not returned.
	lastEnd time.Time // Guarded by mu. When the last append returned.
	slowEnd time.Time // Guarded by mu. When the last slow one returned.
}

// period sums the appends that have ended within latencyPeriod after the first of them.
type period struct {
	start time.Time
	total time.Duration
	count int

	// The same for the slow appends alone. Many quick ones would hide them in the mean.
	slowTotal time.Duration
	slowCount int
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
	t.note(time.Since(start) - allowance)

	t.mu.Lock()
	defer t.mu.Unlock()
	t.running--
	t.lastEnd = time.Now()
	return err
}

// RunProbes keeps measuring a disk that was slow when it last had work, until ctx ends. Otherwise a node with few
// entries would learn late that its disk is slow, and never that it is well again. probe is a small write with an
// fsync.
func (t *Timed) RunProbes(ctx context.Context, probe func() error) {
	for range tick.Every(ctx, latencyPeriod) {
		if t.WasBusy(latencyPeriod) || !t.wasSlowLast() {
			continue
		}

		start := time.Now()
		if err := probe(); err != nil {
			return // A failed write is final, and the log has reported it.
		}
		t.note(time.Since(start))
	}
}

func (t *Timed) wasSlowLast() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.periods) > 0 && t.periods[len(t.periods)-1].mean() >= SlowAppend
}

// note adds a write to the current period.
func (t *Timed) note(took time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if len(t.periods) == 0 || t.periods[len(t.periods)-1].isOver() {
		t.periods = slices.DeleteFunc(t.periods, period.isOld)
		t.periods = append(t.periods, period{start: time.Now()})
	}

	current := &t.periods[len(t.periods)-1]
	current.total += max(took, time.Microsecond) // 0 would mean that nothing is known.
	current.count++
	if took >= SlowAppend {
		current.slowTotal += took
		current.slowCount++
		t.slowEnd = time.Now()
	}
}

func (p period) mean() time.Duration { return p.total / time.Duration(p.count) }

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

		means = append(means, p.mean())
		if newest.Sub(p.start) >= latencySpan {
			return Latency{Best: slices.Min(means), Worst: slices.Max(means), Mostly: t.mostlyLocked()}
		}
	}
	return Latency{}
}

// mostlyLocked returns Latency.Mostly.
func (t *Timed) mostlyLocked() time.Duration {
	var total time.Duration
	count := 0
	for _, p := range t.periods {
		if time.Since(p.start) <= mostlySlowSpan {
			total += p.slowTotal
			count += p.slowCount
		}
	}

	recovered := t.lastEnd.Sub(t.slowEnd) >= recoveryMin
	if total < mostlySlowMin || recovered {
		return 0
	}
	return total / time.Duration(count)
}
