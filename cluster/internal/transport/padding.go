package transport

//lint:file-ignore SA1019 The padding is in deprecated fields because raft no longer reads them.

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	paddingBytes = 9216 // more than a jumbo frame

	// paddingInterval is out of step with the checks of lag. They send heartbeats to all nodes at once every 2 s, so all
	// would be padded before any has answered.
	paddingInterval = 1900 * time.Millisecond

	// idlePaddingInterval is one heartbeat less than two intervals, so that a node takes its turn before another is due.
	idlePaddingInterval = 2*paddingInterval - 200*time.Millisecond
)

var padding = make([]byte, paddingBytes)

// padder makes raft notice a network that loses only large packets, as after a wrong MTU. Heartbeats would pass it, and
// keep a leader in office that can neither receive nor replicate records.
//
// So once paddingInterval has passed, all requests to a node are padded until it has answered one of them, and its
// answers are padded too. Routers do the same with their hellos (RFC 3719, section 6). The padding is in fields that
// raft ignores, so nodes of earlier releases accept it.
//
// Padding is much of an idle cluster's traffic, and the leader needs only a majority. So idle nodes take turns: a node
// skips one interval if enough others have answered within it. If the leader's network fails, none does.
type padder struct {
	voters func() []raft.Server // nil = nodes do not take turns (tests)

	mu       sync.Mutex
	answered map[raft.ServerID]time.Time // Guarded by mu. When each node last answered a padded request.
}

// pad pads a request if that is due. The request must be the caller's own copy. receivedAt is when the node last took
// entries.
func (p *padder) pad(to raft.ServerID, request *raft.AppendEntriesRequest, receivedAt time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()

	answeredAt := p.answered[to]
	age := time.Since(answeredAt)
	if age < paddingInterval {
		return
	}

	isIdle := receivedAt.Before(answeredAt)
	if !isIdle || age >= idlePaddingInterval || !p.hasMajorityLocked() {
		request.Leader = padding
	}
}

// hasMajorityLocked reports whether this leader has exchanged padding with a majority within paddingInterval.
func (p *padder) hasMajorityLocked() bool {
	if p.voters == nil {
		return false
	}

	voters := p.voters()
	reached := 1 // this node
	for _, s := range voters {
		if time.Since(p.answered[s.ID]) < paddingInterval {
			reached++
		}
	}
	return reached > len(voters)/2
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
