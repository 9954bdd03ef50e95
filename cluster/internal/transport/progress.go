package transport

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// Progress is what the leader knows of other nodes from their answers to AppendEntries. raft does not expose this.
//
// A caller that must know what is true after a certain moment starts a new round and waits for answers to requests of
// that round.
type Progress struct {
	metrics *Metrics
	round   atomic.Uint64 // a request belongs to the round in which it was sent

	matchRound atomic.Uint64 // the last round of StartMatchRound

	majority atomic.Int64 // the value of Distance

	mu    sync.Mutex
	nodes map[string]NodeProgress // Guarded by mu. Entries are never deleted.
	trips map[string]*roundTrips  // Guarded by mu. Entries are never deleted.
}

// roundTrips are the round-trip times of the last heartbeats to a node, which cover a few seconds. The shortest one is
// the node's distance, because the others also include waiting for a processor or a link.
type roundTrips struct {
	times    [64]time.Duration
	count    int
	distance time.Duration // 0 = not known yet
}

func (r *roundTrips) add(took time.Duration) {
	r.times[r.count%len(r.times)] = took
	r.count++
	if r.count >= 3 { // the first heartbeats include the time to open a link
		r.distance = slices.Min(r.times[:min(r.count, len(r.times))])
	}
}

// distanceTo returns the round trip of the network to a node, or 0.
func (p *Progress) distanceTo(id raft.ServerID) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if r := p.trips[string(id)]; r != nil {
		return r.distance
	}
	return 0
}

// Distance returns the network round trip within which this leader reaches a majority, or 0 if it is not known.
func (p *Progress) Distance() time.Duration { return time.Duration(p.majority.Load()) }

// updateDistance sets Distance from the voters that have answered within a second.
func (p *Progress) updateDistance(voters []raft.Server) {
	distances := []time.Duration{0} // this node
	for _, s := range voters {
		if time.Since(p.Of(string(s.ID)).At) < time.Second {
			distances = append(distances, p.distanceTo(s.ID))
		}
	}
	slices.Sort(distances)
	p.majority.Store(int64(distances[min(len(voters)/2, len(distances)-1)]))
}

// NodeProgress is what a node has answered.
type NodeProgress struct {
	At   time.Time // when the last answer came
	Last uint64    // last entry in its log before the last request; heartbeats keep it current

	ReceivedAt time.Time // when it last took entries, or reported that some are arriving

	Err error // why the last request has failed; nil if it was answered

	isSilent bool // a heartbeat has failed since the last answer

	// The newest term and round in which the node followed this one. Both only grow, although answers may arrive out of
	// order.
	term, round uint64

	// Up to Match, the node's log is known to equal this node's. These fields come from the last successful request that
	// was not a heartbeat, because heartbeats do not compare logs.
	Match                 uint64
	MatchAt               time.Time
	matchTerm, matchRound uint64
}

// Matches says whether the node has the log up to an entry, by an answer of this term in this round or a later one.
func (p NodeProgress) Matches(index, term, round uint64) bool {
	return p.matchTerm == term && p.Match >= index && p.matchRound >= round
}

// Follows says whether the node has followed this one in a term, in this round or a later one.
func (p NodeProgress) Follows(term, round uint64) bool { return p.term == term && p.round >= round }

func newProgress(m *Metrics) *Progress {
	return &Progress{metrics: m, nodes: map[string]NodeProgress{}, trips: map[string]*roundTrips{}}
}

// StartRound starts a new round and returns its number. Only requests that are sent from now on belong to it.
func (p *Progress) StartRound() uint64 { return p.round.Add(1) }

// StartMatchRound is StartRound for a caller that waits for NodeProgress.Matches. It makes an idle leader compare logs.
func (p *Progress) StartMatchRound() uint64 {
	round := p.StartRound()
	p.matchRound.Store(round)
	return round
}

// Of returns the progress of a node.
func (p *Progress) Of(node string) NodeProgress {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.nodes[node]
}

// recordAnswer updates the metrics and the node's progress with the answer to a request. round is the round in which
// the request was sent, and took is its round trip.
func (p *Progress) recordAnswer(node string, request *raft.AppendEntriesRequest, answer *raft.AppendEntriesResponse,
	round uint64, took time.Duration, err error) {
	if err != nil {
		p.recordFailure(node, request, err)
		return
	}

	p.metrics.roundTrip.Observe(took.Seconds())
	for _, l := range request.Entries {
		p.metrics.sentBytes.Add(float64(len(l.Data)))
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	// Only heartbeats measure the network alone. Other requests also wait for the follower's disk.
	isHeartbeat := request.PrevLogEntry == 0 && len(request.Entries) == 0
	if isHeartbeat {
		if p.trips[node] == nil {
			p.trips[node] = new(roundTrips)
		}
		p.trips[node].add(took)
	}

	next := p.nodes[node]
	next.At = time.Now()
	next.Err = nil
	next.isSilent = false
	next.Last = answer.LastLog
	if answer.Success && answer.Term == request.Term {
		if len(request.Entries) > 0 || reportsReceiving(request, answer) {
			next.ReceivedAt = next.At
		}
		if !isHeartbeat {
			next.Match = request.PrevLogEntry + uint64(len(request.Entries))
			next.MatchAt = next.At
			next.matchTerm = request.Term
			next.matchRound = round
		}

		// Heartbeats and entries travel on different links, so an older answer can arrive later.
		if request.Term > next.term || request.Term == next.term && round > next.round {
			next.term = request.Term
			next.round = round
		}
	}

	p.nodes[node] = next
}

func (p *Progress) recordFailure(node string, request *raft.AppendEntriesRequest, err error) {
	p.metrics.unanswered.Inc()

	p.mu.Lock()
	defer p.mu.Unlock()

	next := p.nodes[node]
	next.Err = err
	next.isSilent = next.isSilent || isHeartbeat(request)
	p.nodes[node] = next
}
