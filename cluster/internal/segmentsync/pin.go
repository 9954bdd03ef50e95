package segmentsync

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/storage"
)

// pinIdle is how long a pin lasts without a request. raft repeats an install after at most 10 s.
const pinIdle = time.Minute

// Pin keeps what other nodes copy from this one: the files of the segments stay, and the raft log stays from the end
// of the offered segments on.
//
// It also keeps the offered list of segments. After the first request for a segment, every node that needs a list gets
// this one, until nobody copies any more. Otherwise a node that copies more slowly than segments are sealed would never
// have all of them.
type Pin struct {
	log *storage.Log

	mu      sync.Mutex
	storage *storage.Pin // Guarded by mu. nil = nobody copies.
	offer   *offer       // Guarded by mu. nil = no list was offered since the pin began, or it was withdrawn.
	first   uint64       // Guarded by mu. The first raft entry that copying nodes need, or 0.
	inUse   bool         // Guarded by mu. A node copies: the offer stays.
	timer   *time.Timer  // Guarded by mu.
	closed  bool         // Guarded by mu.

	usedAt map[string]time.Time // Guarded by mu. When each node last asked for a segment.
}

// offer is a snapshot that was offered to other nodes. It never changes.
type offer struct {
	meta   raft.SnapshotMeta
	stream []byte
}

// errOldSnapshot says that a segment was sealed after raft had asked for the newest snapshot. raft asks again.
var errOldSnapshot = errors.New("there is a newer snapshot")

// open offers a snapshot: the current offer, or else that of the newest sealed segment. It begins a pin if there is
// none, but does not extend it: raft opens snapshots even for a node that it cannot reach.
func (p *Pin) open(newest *raft.SnapshotMeta) (*offer, error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	switch {
	case p.closed:
		return nil, propose.ErrShutdown
	case p.offer != nil && p.offer.meta.ID == newest.ID && !p.storage.Repaired(): // after a repair, offer a new list
		return p.offer, nil
	case p.storage == nil:
		p.beginLocked()
	}

	// Take the new pin before releasing the old one, so that no segment is unprotected in between.
	pin := p.log.Exporter.Pin()
	listing, ok := pin.Listing()
	if !ok || listing.Point.Index != newest.Index {
		pin.Release()
		return nil, fmt.Errorf("%w: %q", errOldSnapshot, newest.ID)
	}

	p.storage.Release()
	p.storage = pin
	p.offer = &offer{meta: *newest, stream: listing.Append(nil)}
	p.offer.meta.Size = int64(len(p.offer.stream))
	if p.first == 0 {
		p.first = newest.Index
	}
	return p.offer, nil
}

// use begins or extends the pin: a node has asked for a segment.
func (p *Pin) use(node string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.usedAt[node] = time.Now()
	switch {
	case p.closed:
	case p.storage == nil:
		p.beginLocked()
	default:
		p.inUse = true
		p.timer.Reset(pinIdle)
	}
}

func (p *Pin) beginLocked() {
	p.storage = p.log.Exporter.Pin()
	p.timer = time.AfterFunc(pinIdle, p.Release)
}

// Release ends the pin. The next request begins a new one.
func (p *Pin) Release() { p.ReleaseIdle(0, nil) }

// ReleaseIdle is Release, unless a node that is not ignored has asked for a segment within this time.
func (p *Pin) ReleaseIdle(d time.Duration, ignore func(node string) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for node, at := range p.usedAt {
		if time.Since(at) < d && !ignore(node) {
			return
		}
	}
	p.releaseLocked()
}

func (p *Pin) releaseLocked() {
	if p.storage == nil {
		return
	}
	p.timer.Stop()
	p.storage.Release()
	p.storage = nil
	p.offer = nil
	p.first = 0
	p.inUse = false
}

// close ends the pin for good.
func (p *Pin) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.releaseLocked()
	p.closed = true
}

// current returns the offer that some node is copying, or nil.
func (p *Pin) current() *offer {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.inUse || p.storage.Repaired() {
		return nil
	}
	return p.offer
}

// FirstEntry returns the first entry of the raft log that copying nodes need; 0 = they need none.
func (p *Pin) FirstEntry() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.first
}

// Trim says that the raft log will begin at an entry. If it does not reach back to the offer any more, the next node
// that needs a snapshot gets the newest.
func (p *Pin) Trim(first uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.first == 0 || p.first >= first {
		return
	}
	p.first = first
	if p.offer != nil && p.offer.meta.Index < first {
		p.offer, p.first = nil, 0
	}
}
