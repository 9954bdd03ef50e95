package transport

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// A node must not vote if it has lost entries that it has acknowledged: together with a minority it could elect a
// leader that lacks acknowledged records. That happens when a data folder is replaced by an older copy, or when the
// raft log loses its end. The node itself cannot notice. So each node remembers, for each other node, two things that
// only grow, and compares them when a link begins, before raft sees a byte (docs/internals/raft.md):
//
//   - how often the node was started, and the random name of its last start. A copy of the data folder from before that
//     start comes back with a number that is taken;
//   - the last committed entry that the node had on its disk. The leader learns it from each answer, and a follower
//     knows that the leader has what it calls committed. Committed entries are never deleted from the end of a log.
//
// Both are in raft's stable store. A new start is stored before the link is accepted; entries are stored every few
// seconds and at a stop. Nothing here delays an acknowledgement.

// PromisesKey is the key of the promises in raft's stable store.
const PromisesKey = "Promises"

// promise is the least that another node must still have when it opens a link.
type promise struct {
	Disk   string // ID of the node's data folder
	Starts uint64 // how often the node was started
	Run    string // random name of its last start
	entryID

	Known *Known `json:",omitempty"` // set only under the name anyNode
}

// Known holds the facts from the replicated state that a node needs for checking links right after a restart. The state
// itself is then only as new as the last sealed segment.
type Known struct {
	Applied uint64   // the entry at which these facts were taken
	Cluster string   // the cluster's ID
	Retired []string // the disks that were removed or replaced, as NODE/DISK
}

// entryID identifies an entry of the raft log.
type entryID struct {
	Term  uint64 // a lower bound, because a follower may not know the exact term
	Index uint64
}

func (e entryID) max(other entryID) entryID {
	return entryID{max(e.Term, other.Term), max(e.Index, other.Index)}
}

// within says whether a log that ends at last can have the entry.
func (e entryID) within(last entryID) bool { return e.Index <= last.Index && e.Term <= last.Term }

// Promises are the promises of all other nodes.
type Promises struct {
	store  raft.StableStore
	saving sync.Mutex // one write at a time; held while taking mu

	mu    sync.Mutex
	nodes map[string]promise // Guarded by mu. By node ID; entries are never deleted.
	dirty bool               // Guarded by mu. nodes has changes that are not stored yet.

	ofNewestTerm entryID // Guarded by mu. The first entry that a request has shown to be of its sender's term.
}

// OpenPromises reads the promises from raft's stable store.
func OpenPromises(store raft.StableStore) (*Promises, error) {
	p := &Promises{store: store, nodes: map[string]promise{}}
	text, err := store.Get([]byte(PromisesKey))
	if err == nil && len(text) > 0 {
		err = json.Unmarshal(text, &p.nodes)
	}
	if err != nil {
		return nil, fmt.Errorf("read the saved log positions of other nodes: %w", err)
	}
	return p, nil
}

// Disk returns the disk with which a node has made its promise, or "".
func (p *Promises) Disk(node string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.nodes[node].Disk
}

// Check refuses a member whose hello shows less than it has promised. If the member has restarted, Check stores the new
// start before it returns. The caller has already accepted the disk, so a different disk is a new member that has
// promised nothing.
func (p *Promises) Check(h *protocol.PeerHello) error {
	if known, err := p.compare(h); known || err != nil {
		return err
	}

	p.saving.Lock()
	defer p.saving.Unlock()

	if known, err := p.compare(h); known || err != nil { // another link may have been faster
		return err
	}

	p.mu.Lock()
	next := promise{Disk: h.Disk, Starts: h.Start.Number, Run: h.Start.Run}
	if old := p.nodes[h.From]; old.Disk == h.Disk {
		next.entryID = old.entryID
	} else {
		// The old disk's promise ends, but its entry is still known to be committed, and candidates must have it.
		p.recordEntryLocked(anyNode, old.entryID)
	}

	p.nodes[h.From] = next
	p.dirty = true
	p.mu.Unlock()
	return p.saveLocked()
}

// compare says whether this start of a node is known. It returns an error if the node has less than it promised.
func (p *Promises) compare(h *protocol.PeerHello) (known bool, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	old, there := p.nodes[h.From]
	last := entryID{h.Start.Term, h.Start.Last}
	switch {
	case !there, old.Disk != h.Disk:
		return false, nil
	case old.Run == h.Start.Run:
		return true, nil // the hello states the log as of the start; the node may have promised more since
	case h.Start.Number <= old.Starts:
		return false, outdated(h.From, fmt.Sprintf(
			"its data directory is at start number %d, but start number %d was seen before", h.Start.Number, old.Starts))
	case !old.within(last):
		return false, outdated(h.From, fmt.Sprintf(
			"its Raft log ends at entry %d of term %d, and it had entry %d of term %d", last.Index, last.Term,
			old.Index, old.Term))
	}

	return false, nil
}

// outdated returns the refusal of a node that has less than it promised.
func outdated(node, why string) error {
	return &peer.RefusedError{Code: protocol.CodeOutdated,
		Text: fmt.Sprintf("node %s has lost data that it had confirmed to other nodes: %s; its data directory is an older "+
			"copy, or has lost the end of its log. Start it with an empty data directory, and run waxwing cluster replace "+
			"%s; if that happened to a majority, waxwing cluster recover makes a new cluster from the node with the longest log",
			node, why, node)}
}

// recordEntry notes that a node has a committed entry on its disk.
func (p *Promises) recordEntry(node string, e entryID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.recordEntryLocked(node, e)
}

func (p *Promises) recordEntryLocked(node string, e entryID) {
	old, known := p.nodes[node]
	if next := old.max(e); (known || node == anyNode) && next != old.entryID {
		old.entryID = next
		p.nodes[node] = old
		p.dirty = true
	}
}

// anyNode is a pseudo node ID. Its promise keeps the newest entry that is known to be committed, whichever node has it.
const anyNode = ""

// onCommitted notes that a leader calls an entry committed. The first one is stored at once: a new disk must not act
// on the old configurations that it is about to replay, not even after a crash.
func (p *Promises) onCommitted(leader string, e entryID) error {
	first := e.Index > 0 && p.CommittedIndex() == 0
	p.recordEntry(leader, e)
	p.recordEntry(anyNode, e)
	if first {
		return p.Save()
	}
	return nil
}

// Remember stores k before it returns, unless a later state was remembered.
func (p *Promises) Remember(k Known) {
	p.mu.Lock()
	n := p.nodes[anyNode]
	old := cmp.Or(n.Known, &Known{})
	changed := k.Applied > old.Applied && (k.Cluster != old.Cluster || !slices.Equal(k.Retired, old.Retired))
	if changed {
		n.Known = &k
		p.nodes[anyNode], p.dirty = n, true
	}
	p.mu.Unlock()

	if changed {
		_ = p.Save() // an error of the store is final, and the store has reported it
	}
}

// Known returns what Remember has kept, also before this start. The caller must not change it.
func (p *Promises) Known() *Known {
	p.mu.Lock()
	defer p.mu.Unlock()
	return cmp.Or(p.nodes[anyNode].Known, &Known{})
}

// CommittedIndex returns an index that the cluster has committed.
func (p *Promises) CommittedIndex() uint64 { return p.committed().Index }

// committed returns a lower bound of what the cluster has committed. A node with less cannot lead.
func (p *Promises) committed() (e entryID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, n := range p.nodes {
		e = e.max(n.entryID)
	}
	return e
}

// Save stores the promises if they have changed.
func (p *Promises) Save() error {
	p.saving.Lock()
	defer p.saving.Unlock()
	return p.saveLocked()
}

// saveLocked must be called with p.saving held. It does not hold mu while it writes, so that replication never waits
// for this write.
func (p *Promises) saveLocked() error {
	p.mu.Lock()
	text, err := json.Marshal(p.nodes)
	dirty := p.dirty
	p.dirty = false
	p.mu.Unlock()
	if err != nil || !dirty {
		return err
	}
	return p.store.Set([]byte(PromisesKey), text)
}

// saveInterval bounds how old the stored entries are if all nodes that knew them lose power at once.
const saveInterval = 5 * time.Second

// Run saves the promises at intervals until ctx ends. An error of the store is final, and the store has reported it.
func (p *Promises) Run(ctx context.Context) {
	for range tick.Every(ctx, saveInterval) {
		if p.Save() != nil {
			return
		}
	}
}

// committedBy returns the last entry that the sender of a request calls committed, with its term as far as the request
// contains it.
func committedBy(r *raft.AppendEntriesRequest) (e entryID) {
	if r.LeaderCommitIndex >= r.PrevLogEntry {
		e.Term = r.PrevLogTerm
	}
	for _, l := range r.Entries {
		if l.Index <= r.LeaderCommitIndex {
			e.Term = l.Term
		}
	}
	e.Index = r.LeaderCommitIndex
	return e
}

// withTerm fills in the term of a committed entry e that lies before the entries of the request, as is usual in a
// pipeline. Once an entry is known to be of the sender's term, all later entries are too.
func (p *Promises) withTerm(r *raft.AppendEntriesRequest, e entryID) entryID {
	p.mu.Lock()
	defer p.mu.Unlock()
	if r.PrevLogTerm == r.Term && r.Term > p.ofNewestTerm.Term {
		p.ofNewestTerm = entryID{r.Term, r.PrevLogEntry}
	}
	if r.Term == p.ofNewestTerm.Term && e.Index >= p.ofNewestTerm.Index {
		e.Term = r.Term
	}
	return e
}

// heldAfter returns the last committed entry that a follower has for certain after it accepted a request.
func heldAfter(r *raft.AppendEntriesRequest) entryID {
	e := committedBy(r)
	last := r.PrevLogEntry
	if n := len(r.Entries); n > 0 {
		last = r.Entries[n-1].Index
	}
	e.Index = min(e.Index, last)
	return e
}
