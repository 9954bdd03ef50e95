package cluster_test

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
)

// messageKind is a kind of raft's requests.
type messageKind string

const (
	heartbeats messageKind = "heartbeat"
	entries    messageKind = "entries"
	preVotes   messageKind = "pre-vote"
	votes      messageKind = "vote"
	timeoutNow messageKind = "timeout-now"
	installs   messageKind = "install"
)

var messageKinds = []messageKind{heartbeats, entries, preVotes, votes, timeoutNow, installs}

// message is a request from one node to another, or the answer on its way back.
type message struct {
	from, to string // of the request
	kind     messageKind
	term     uint64 // of the request
	request  any
	answer   any // nil = the request is on its way
}

func messageOf(from, to string, request, answer any) message {
	m := message{from: from, to: to, kind: timeoutNow, request: request, answer: answer}
	switch r := request.(type) {
	case *raft.AppendEntriesRequest:
		m.kind, m.term = entries, r.Term
		if r.PrevLogEntry == 0 && len(r.Entries) == 0 {
			m.kind = heartbeats
		}
	case *raft.RequestPreVoteRequest:
		m.kind, m.term = preVotes, r.Term
	case *raft.RequestVoteRequest:
		m.kind, m.term = votes, r.Term
	case *raft.InstallSnapshotRequest:
		m.kind, m.term = installs, r.Term
	}

	return m
}

// watchedCluster is a testCluster whose messages can be delayed one by one. At each message and each write it checks
// the invariants of Raft (Ongaro's thesis, figure 3.2).
type watchedCluster struct {
	*testCluster
	began time.Time

	// noExtender starts nodes without leadership.ElectionExtender. That wakes raft's main loop soon after a leader is
	// known, which hides races with that loop in virtual time, but does not prevent them.
	noExtender bool

	mu        sync.Mutex
	delay     func(message) error         // Guarded by mu. It may wait, or lose the message.
	slowDisk  map[string]time.Duration    // Guarded by mu. For each write.
	replicas  map[string]*cluster.Replica // Guarded by mu. Of the nodes that run.
	leaders   map[uint64]string           // Guarded by mu. By term.
	terms     map[string]uint64           // Guarded by mu. By node.
	written   map[[2]uint64][32]byte      // Guarded by mu. By index and term.
	applied   map[uint64]timeline.Chain   // Guarded by mu. By index.
	committed []committedEntry            // Guarded by mu. By index.
	trace     []string                    // Guarded by mu.
}

// committedEntry is an entry that a node had applied while it was in the term seenIn.
type committedEntry struct{ index, term, seenIn uint64 }

func newWatchedCluster(t *testing.T, ids ...string) *watchedCluster {
	w := &watchedCluster{testCluster: newTestCluster(t, ids...), began: time.Now(),
		slowDisk: map[string]time.Duration{}, replicas: map[string]*cluster.Replica{}, leaders: map[uint64]string{},
		terms: map[string]uint64{}, written: map[[2]uint64][32]byte{}, applied: map[uint64]timeline.Chain{}}
	t.Cleanup(func() { // seeds fix neither raft's timers nor Go's scheduling
		w.mu.Lock()
		defer w.mu.Unlock()
		w.delay = nil
		if t.Failed() {
			t.Log("\n" + strings.Join(w.trace, "\n"))
		}
	})

	return w
}

// start starts a node, and watches it.
func (w *watchedCluster) start(id string, change ...func(*cluster.PeerOptions)) *member {
	m := w.testCluster.start(id, append(change, func(p *cluster.PeerOptions) {
		p.SetNoExtender(w.noExtender)
		p.SetLog(func(log raft.LogStore) raft.LogStore { return watchedLog{log, w, id} })
		p.SetIntercept(func(to raft.ServerID, request, answer any) error {
			return w.onMessage(messageOf(id, string(to), request, answer))
		})
	})...)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.replicas[id] = m.Replica
	return m
}

// begin starts all nodes, and returns the leader.
func (w *watchedCluster) begin() *member {
	for _, id := range w.ids {
		w.start(id)
	}
	w.settle()
	return w.ready(w.ids...)
}

func (w *watchedCluster) kill(id string) {
	synctest.Wait() // a node closes its listener only once it runs
	w.mu.Lock()
	delete(w.replicas, id)
	w.mu.Unlock()
	w.testCluster.kill(id)
}

func (w *watchedCluster) setDelay(f func(message) error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.delay = f
}

func (w *watchedCluster) setSlowDisk(id string, each time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.slowDisk[id] = each
}

func (w *watchedCluster) note(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.noteLocked(format, args...)
}

func (w *watchedCluster) noteLocked(format string, args ...any) {
	w.trace = append(w.trace, fmt.Sprintf("%8.3f ", time.Since(w.began).Seconds())+fmt.Sprintf(format, args...))
}

func (w *watchedCluster) onMessage(m message) error {
	w.mu.Lock()
	if m.kind != heartbeats && m.kind != entries {
		w.noteLocked("%s to %s: %s of term %d, answered: %v", m.from, m.to, m.kind, m.term, m.answer != nil)
	}
	if m.term > 0 && m.answer == nil && m.kind != preVotes && m.kind != votes {
		w.checkLeaderLocked(m.from, m.term)
	}

	w.checkNodeLocked(m.from)
	w.checkNodeLocked(m.to)
	delay := w.delay
	w.mu.Unlock()

	if delay == nil {
		return nil
	}
	return delay(m)
}

// checkLeaderLocked checks that a term has one leader, and that it has what earlier terms have committed.
func (w *watchedCluster) checkLeaderLocked(id string, term uint64) {
	before := w.leaders[term]
	if before == id || before != "" && w.t.Failed() {
		return
	}

	w.leaders[term] = id
	w.noteLocked("%s leads term %d", id, term)
	if before != "" {
		w.t.Errorf("%s and %s both lead term %d", before, id, term)
	}

	for _, c := range slices.Backward(w.committed) {
		if g := w.replicas[id]; g != nil && c.seenIn < term {
			if got, ok := termAt(g, c.index); !ok || got != c.term {
				w.t.Errorf("%s leads term %d without the committed entry %d of term %d", id, term, c.index, c.term)
			}
			break
		}
	}
}

func termAt(g *cluster.Replica, index uint64) (uint64, bool) {
	var l raft.Log
	err := g.Store().GetLog(index, &l)
	return l.Term, err == nil
}

// checkNodeLocked checks that the term of a node never falls, and that it has applied what the others have.
func (w *watchedCluster) checkNodeLocked(id string) {
	g := w.replicas[id]
	if g == nil {
		return
	}

	view := g.View() // before the term
	index, term := view.Applied(), g.Raft().CurrentTerm()
	if term < w.terms[id] {
		w.t.Errorf("the term of %s falls from %d to %d", id, w.terms[id], term)
	}

	w.terms[id] = term
	if chain, seen := w.applied[index]; seen && chain != view.Chain() {
		w.t.Errorf("%s has applied other entries up to %d than another node", id, index)
	}

	w.applied[index] = view.Chain()
	if n := len(w.committed); n == 0 || index > w.committed[n-1].index {
		if of, ok := termAt(g, index); ok {
			w.committed = append(w.committed, committedEntry{index, of, term})
		}
	}
}

// watchedLog is the raft log of a node. It checks that entries with the same index and term are the same.
type watchedLog struct {
	raft.LogStore
	w  *watchedCluster
	id string
}

func (l watchedLog) IsMonotonic() bool { return true }

func (l watchedLog) StoreLogs(logs []*raft.Log) error {
	w := l.w
	w.mu.Lock()
	for _, e := range logs {
		key, sum := [2]uint64{e.Index, e.Term}, sha256.Sum256(e.Data)
		if before, seen := w.written[key]; seen && before != sum {
			w.t.Errorf("%s writes other bytes as entry %d of term %d than another node", l.id, e.Index, e.Term)
		}
		w.written[key] = sum
	}

	wait := w.slowDisk[l.id]
	w.mu.Unlock()

	time.Sleep(wait)
	return l.LogStore.StoreLogs(logs)
}
