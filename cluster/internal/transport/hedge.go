package transport

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// With a round trip of 250 ms, the last copy of a heartbeat is still answered within the leader's default lease.
	spareLinks = 3
	hedgeDelay = 100 * time.Millisecond

	// The time between two heartbeats that open the spare links to a node, and between two that check them.
	warmInterval     = 500 * time.Millisecond
	keepWarmInterval = 2 * time.Second
)

// hedger sends copies of a late heartbeat on spare links, while entries are on their way to its node.
//
// Entries can fill the queue of a narrow link, which then drops heartbeats too. TCP repeats a lone packet only after a
// timeout of several round trips, and Raft sends no other heartbeat meanwhile. So one lost packet would depose a leader
// whose entries are arriving all the time.
//
// Raft gets only real responses, to copies that were sent after it asked. So the response proves as much as that to the
// original, and a node that is dead, frozen or cut off is noticed as soon.
//
// Copies that have lost the race end with their links, as Raft's own requests do. Transport.Close must not wait for
// them, because the links are closed after it.
type hedger struct {
	main       *raft.NetworkTransport
	spares     [spareLinks]*raft.NetworkTransport // each keeps one link to each node
	hasEntries func(raft.ServerID) bool           // whether entries are on their way to a node

	mu     sync.Mutex
	warmed map[raft.ServerID]warming // Guarded by mu.
}

// warming says when the last spare link to a node was warmed, and which one is next.
type warming struct {
	address raft.ServerAddress
	at      time.Time
	next    int
	open    int // consecutive successes, up to spareLinks
}

// send sends a heartbeat, and returns the first response to it or to a copy. Only the original can make it fail.
func (h *hedger) send(id raft.ServerID, to raft.ServerAddress, request raft.AppendEntriesRequest) (
	raft.AppendEntriesResponse, error) {
	type result struct {
		response raft.AppendEntriesResponse
		err      error
	}
	results := make(chan result, 1+spareLinks)
	sendOver := func(links *raft.NetworkTransport) {
		var r result
		r.err = links.AppendEntries(id, to, &request, &r.response)
		if r.err == nil || links == h.main {
			results <- r
		}
	}
	go sendOver(h.main)

	late := time.NewTicker(hedgeDelay)
	defer late.Stop()

	for copies := 0; ; {
		select {
		case r := <-results:
			if r.err == nil && r.response.Success && copies == 0 {
				h.warm(id, to, request)
			}
			return r.response, r.err
		case <-late.C:
			if copies < spareLinks && h.hasEntries(id) {
				go sendOver(h.spares[copies])
				copies++
			}
		}
	}
}

// warm repeats an answered heartbeat on the next spare link, if that is due. Opening a link takes four round trips,
// which is too long once the queue is full.
func (h *hedger) warm(id raft.ServerID, to raft.ServerAddress, request raft.AppendEntriesRequest) {
	h.mu.Lock()
	defer h.mu.Unlock()

	w := h.warmed[id]
	if w.address != to { // The node was replaced or has moved.
		w = warming{}
	}

	interval := warmInterval
	if w.open == spareLinks {
		interval = keepWarmInterval
	}
	if time.Since(w.at) < interval {
		return
	}
	h.warmed[id] = warming{address: to, at: time.Now(), next: (w.next + 1) % spareLinks, open: w.open}

	go func() {
		// A link that has failed is opened again at its next turn.
		h.onWarmed(id, h.spares[w.next].AppendEntries(id, to, unpadded(request), new(raft.AppendEntriesResponse)))
	}()
}

func (h *hedger) onWarmed(id raft.ServerID, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()

	w := h.warmed[id]
	w.open = min(w.open+1, spareLinks)
	if err != nil {
		w.open = 0
	}
	h.warmed[id] = w
}
