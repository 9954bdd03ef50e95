package raftlog

import (
	"errors"
	"fmt"
	"sync"

	"github.com/hashicorp/raft"
)

// Async lets a leader send its entries to the followers while it writes them itself. So a record waits for the slower
// of two syncs, not for one after the other (Ongaro's thesis, section 10.2.1). raft counts the leader's own copy as
// soon as StoreLogs returns, which here is before the entry is on disk. Three rules make up for that:
//
//   - Nothing is applied, and so nothing is acknowledged, before it is on this disk: the state machine calls
//     WaitWritten.
//   - Followers learn of no commit index beyond what is on the leader's disk: the transport calls DurableIndex.
//   - On a follower every call of raft first waits for pending writes, so that no other leader counts a copy that a
//     crash would take away.
//
// Configurations, and the entries with which a term begins, are always written before StoreLogs returns.
type Async struct {
	raft.LogStore
	// isLeader changes only in the goroutine of raft that calls StoreLogs and DeleteRange.
	isLeader func() bool

	mu      sync.Mutex
	change  *sync.Cond
	pending []*raft.Log // Guarded by mu. Consecutive; the first ones are being written.
	writing bool        // Guarded by mu. writeLoop runs.
	err     error       // Guarded by mu. The first failure, which ends the process.
}

// NewAsync wraps a raft log. isLeader says whether raft leads on this node.
func NewAsync(logs raft.LogStore, isLeader func() bool) *Async {
	a := &Async{LogStore: logs, isLeader: isLeader}
	a.change = sync.NewCond(&a.mu)
	return a
}

// IsMonotonic implements raft.MonotonicLogStore.
func (a *Async) IsMonotonic() bool {
	m, ok := a.LogStore.(raft.MonotonicLogStore)
	return ok && m.IsMonotonic()
}

// StoreLogs returns at once if this node leads and the entries are commands.
func (a *Async) StoreLogs(logs []*raft.Log) error {
	if !a.isLeader() || !onlyCommands(logs) {
		if err := a.Flush(); err != nil {
			return err
		}
		return a.LogStore.StoreLogs(logs)
	}

	a.mu.Lock()
	defer a.mu.Unlock()

	if a.err != nil {
		return a.err
	}

	a.pending = append(a.pending, logs...)
	if !a.writing {
		a.writing = true
		go a.writeLoop() // ends when nothing is pending; Flush waits for it
	}
	return nil
}

// StoreLog implements raft.LogStore.
func (a *Async) StoreLog(l *raft.Log) error { return a.StoreLogs([]*raft.Log{l}) }

func onlyCommands(logs []*raft.Log) bool {
	for _, l := range logs {
		if l.Type != raft.LogCommand {
			return false
		}
	}
	return true
}

// writeLoop writes all pending entries with one sync, and repeats that until none is pending.
func (a *Async) writeLoop() {
	a.mu.Lock()
	defer a.mu.Unlock()

	for len(a.pending) > 0 && a.err == nil {
		// The lock is released during the write, so that raft can queue more entries for the next sync. These entries stay
		// pending until they are durable, because GetLog and WaitWritten look for them there.
		logs := a.pending
		a.mu.Unlock()

		err := a.LogStore.StoreLogs(logs)
		a.mu.Lock()
		if err != nil {
			a.err = fmt.Errorf("write the Raft log: %w", err)
		} else {
			a.pending = a.pending[len(logs):]
			if len(a.pending) == 0 {
				a.pending = nil // lets the written entries be collected
			}
		}

		a.change.Broadcast()
	}

	a.writing = false
	a.change.Broadcast()
}

// GetLog also finds entries that are still being written while this node leads.
func (a *Async) GetLog(index uint64, out *raft.Log) error {
	if !a.isLeader() {
		if err := a.Flush(); err != nil {
			return err
		}
		return a.LogStore.GetLog(index, out)
	}

	a.mu.Lock()
	if len(a.pending) > 0 && index >= a.pending[0].Index && index-a.pending[0].Index < uint64(len(a.pending)) {
		*out = *a.pending[index-a.pending[0].Index]
		a.mu.Unlock()
		return nil
	}
	a.mu.Unlock()
	return a.LogStore.GetLog(index, out)
}

// DeleteRange deletes entries after all pending writes.
func (a *Async) DeleteRange(from, to uint64) error {
	if err := a.Flush(); err != nil {
		return err
	}
	return a.LogStore.DeleteRange(from, to)
}

// Flush waits until nothing is pending.
func (a *Async) Flush() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	for a.writing {
		a.change.Wait()
	}
	return a.err
}

// errNotWritten is why an entry is not applied.
var errNotWritten = errors.New("the entry is not on this node's disk")

// WaitWritten returns when the entry is on this node's disk. It returns an error if writing it failed.
func (a *Async) WaitWritten(index uint64) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	for len(a.pending) > 0 && a.pending[0].Index <= index {
		if a.err != nil {
			return fmt.Errorf("%w: %w", errNotWritten, a.err)
		}
		a.change.Wait()
	}
	return nil
}

// DurableIndex lowers a commit index to what is on this node's disk.
func (a *Async) DurableIndex(commit uint64) uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.pending) > 0 {
		commit = min(commit, a.pending[0].Index-1)
	}
	return commit
}
