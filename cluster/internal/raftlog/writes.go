package raftlog

import (
	"sync"
	"time"
)

// PendingWrites knows how long the oldest unfinished write has taken. raft appends while entries are deleted after a
// seal, and either may hang.
type PendingWrites struct {
	mu    sync.Mutex
	last  uint64               // Guarded by mu. Number of the newest write.
	began map[uint64]time.Time // Guarded by mu. Unfinished writes by number.
}

// Begin notes a write. End takes the number that it returns.
func (w *PendingWrites) Begin() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.began == nil {
		w.began = map[uint64]time.Time{}
	}
	w.last++
	w.began[w.last] = time.Now()
	return w.last
}

// End notes that a write has returned.
func (w *PendingWrites) End(number uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.began, number)
}

// Longest is how long the oldest unfinished write has taken; 0 = there is none.
func (w *PendingWrites) Longest() (took time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, since := range w.began {
		took = max(took, time.Since(since))
	}
	return took
}

// slowStep is the time from which a step of a write explains why other writes take long.
const slowStep = 500 * time.Millisecond

// onStepDone notes that the disk has finished one step of a write. On a slow disk a write has several such steps, and
// waits for those of others. That disk does not hang, so all writes count from now. A fast step changes nothing, or it
// would hide a write that hangs beside it. A nil receiver does nothing.
func (w *PendingWrites) onStepDone(took time.Duration) {
	if w == nil || took < slowStep {
		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	for number := range w.began {
		w.began[number] = time.Now()
	}
}
