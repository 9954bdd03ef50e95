package transport

//lint:file-ignore SA1019 The padding is in deprecated fields because raft no longer reads them.

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	paddingBytes    = 9216 // more than a jumbo frame
	paddingInterval = 2 * time.Second
)

var padding = make([]byte, paddingBytes)

// padder makes raft notice a network that loses only large packets, as after a wrong MTU. Heartbeats would pass it, and
// keep a leader in office that can neither receive nor replicate records.
//
// So once paddingInterval has passed, all requests to a node are padded until it has answered one of them, and its
// answers are padded too. Routers do the same with their hellos (RFC 3719, section 6). The padding is in fields that
// raft ignores, so nodes of earlier releases accept it.
type padder struct {
	mu       sync.Mutex
	answered map[raft.ServerID]time.Time // Guarded by mu. When each node last answered a padded request.
}

// pad pads a request if that is due. The request must be the caller's own copy.
func (p *padder) pad(to raft.ServerID, request *raft.AppendEntriesRequest) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if time.Since(p.answered[to]) >= paddingInterval {
		request.Leader = padding
	}
}

// unpadded returns a copy of a request without padding.
func unpadded(request raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	request.Leader = request.Addr //nolint:staticcheck // raft still fills this field, and pad replaces it
	return &request
}

// onAnswer notes that a node has answered a request.
func (p *padder) onAnswer(from raft.ServerID, request *raft.AppendEntriesRequest) {
	if len(request.Leader) < paddingBytes {
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.answered[from] = time.Now()
}

// paddedVoteRequest returns a padded copy of a request, so that a leader who was deposed for its network is not elected
// again.
func paddedVoteRequest(request raft.RequestVoteRequest) *raft.RequestVoteRequest {
	request.Candidate = padding
	return &request
}

// padAnswer pads the answer to a padded request.
func padAnswer(request, answer any) {
	switch a := answer.(type) {
	case *raft.AppendEntriesResponse:
		if len(request.(*raft.AppendEntriesRequest).Leader) >= paddingBytes {
			a.Addr = padding
		}
	case *raft.RequestVoteResponse:
		if len(request.(*raft.RequestVoteRequest).Candidate) >= paddingBytes {
			a.Addr = padding
		}
	}
}
