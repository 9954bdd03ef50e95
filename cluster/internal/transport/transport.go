package transport

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Settings of raft's network (docs/internals/raft.md).
const (
	rpcTimeout = 10 * time.Second // a request fails after this long without progress
	rpcPool    = 3                // idle links kept for each node

	partBytes   = 8 << 20     // a request is split after the entry with which it reaches this size
	slowRequest = time.Second // a request that has taken this long ends after its current part

	timeoutNowTimeout = 2 * time.Second // for a TimeoutNow request: the leader takes no writes until it is answered
)

// RaftLink is the key of links that carry raft's requests.
var RaftLink = peer.Key{Group: peer.GroupName, Purpose: protocol.PeerRaft}

// Options of a Transport.
type Options struct {
	Links    *peer.Links
	Address  raft.ServerAddress // of this node
	Node     *raftnode.Node     // nil = the transport does not check or send commit indexes of its own (tests)
	Promises *Promises          // if nil, candidates are not checked (tests)
	Metrics  *Metrics           // nil = none
	Logger   hclog.Logger

	// Trusts reports whether raft may get the requests of a node. If it is nil, all nodes are trusted (tests).
	Trusts func(node string) bool

	// MayDepose reports whether a node's refusal may make this leader step down. If it is nil, any node's may (tests).
	MayDepose func(node string) bool

	// Admit is called before raft gets entries from the leader. It may wait, and its error refuses them. nil = no check.
	Admit func(context.Context, *raft.AppendEntriesRequest) error

	Intercept Intercept // for tests; may be nil
}

// Intercept is called before a request is sent, with a nil answer, and again when its answer has come. It may wait, so
// that other messages overtake this one. An error loses the message.
type Intercept func(to raft.ServerID, request, answer any) error

// Transport is raft's network over links between nodes. Outbound requests use Raft's NetworkTransport. Inbound ones
// are read by Handle, which checks each against the node at the other end of its link: raft itself accepts any name of
// a sender (docs/internals/identity.md, rule 5).
//
// Addresses are NODE/DISK@HOST:PORT (raftnode.DiskAddress).
type Transport struct {
	*raft.NetworkTransport                        // outbound
	brief                  *raft.NetworkTransport // outbound, with timeoutNowTimeout
	options                Options
	progress               *Progress
	padder                 padder
	polls                  pollFilter
	hedger                 *hedger            // nil without Options.Node
	sweeper                *sweeper           // nil without Options.Node
	awaitedVotes           sync.Map           // a set of awaitedVote
	commits                *commitIndexSender // nil without Options.Node
	consumer               chan raft.RPC
	ended                  chan struct{}   // cap 1: an inbound link has ended
	ctx                    context.Context // ends with Close
	stop                   context.CancelFunc
	once                   sync.Once
	work                   sync.WaitGroup

	mu      sync.Mutex
	inbound map[string]*inbound // Guarded by mu. By node. It does not grow once ctx has ended.
}

var (
	_ raft.Transport   = (*Transport)(nil)
	_ raft.WithPreVote = (*Transport)(nil)
	_ raft.WithClose   = (*Transport)(nil)
)

// New makes a transport. Handle must serve the links that other nodes open with RaftLink.
func New(o Options) *Transport {
	if o.Metrics == nil {
		o.Metrics = NewMetrics(nil)
	}
	if o.Logger == nil {
		o.Logger = hclog.Default()
	}

	t := &Transport{options: o, progress: newProgress(o.Metrics), consumer: make(chan raft.RPC),
		ended: make(chan struct{}, 1), inbound: map[string]*inbound{}}
	t.padder.answered = map[raft.ServerID]time.Time{}
	t.polls.nodes = map[raft.ServerID]*polledNode{}
	t.ctx, t.stop = context.WithCancel(context.Background())

	// MaxRPCsInFlight is above depthMax, so that the queues of raft's own pipeline never fill and block the sender.
	newOutbound := func(pool int, deadline time.Duration) *raft.NetworkTransport {
		stream := streamLayer{t: t, closed: make(chan struct{})}
		return raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{Stream: stream, MaxPool: pool,
			MaxRPCsInFlight: depthMax + 2, Timeout: deadline, Logger: o.Logger})
	}

	t.NetworkTransport = newOutbound(rpcPool, 0)
	t.brief = newOutbound(0, timeoutNowTimeout)
	if o.Node != nil {
		t.padder.voters = o.Node.Voters
		t.commits = newCommitIndexSender(o.Node, t.send)
		t.hedger = &hedger{main: t.NetworkTransport, hasEntries: t.commits.isBusy, warmed: map[raft.ServerID]warming{}}
		for i := range t.hedger.spares {
			t.hedger.spares[i] = newOutbound(1, 0)
		}
		t.sweeper = &sweeper{pools: t.outbound(), servers: o.Node.Servers}
	}
	return t
}

// outbound returns the transports that open links.
func (t *Transport) outbound() []*raft.NetworkTransport {
	all := []*raft.NetworkTransport{t.NetworkTransport, t.brief}
	if t.hedger != nil {
		all = append(all, t.hedger.spares[:]...)
	}
	return all
}

// Progress is what other nodes have answered.
func (t *Transport) Progress() *Progress { return t.progress }

// IsReplicating reports whether entries have reached another voter within the given time, if only in part.
func (t *Transport) IsReplicating(within time.Duration) bool {
	return slices.ContainsFunc(t.options.Node.Voters(), func(s raft.Server) bool {
		return time.Since(t.progress.Of(string(s.ID)).ReceivedAt) < within
	})
}

// AppendEntries sends entries, the commit index, or a heartbeat: part by part, until one of them fails.
func (t *Transport) AppendEntries(id raft.ServerID, to raft.ServerAddress, request *raft.AppendEntriesRequest,
	answer *raft.AppendEntriesResponse) (err error) {
	if last, ok := t.repeatsPoll(id, to, request); ok {
		*answer = last
		return nil
	}

	t.fill(request)
	began := time.Now()
	accepted := 0
	for part := range parts(request) {
		end := t.begin(id, to, part)
		err = t.exchange(id, part, answer, func() error { return t.appendPart(id, to, part, answer) })
		end(answer, err)
		if err != nil || !answer.Success {
			break
		}

		// Raft reads from the request where to continue. It can then commit these parts, and does not send them again if
		// the link breaks during a later one.
		accepted += len(part.Entries)
		if accepted < len(request.Entries) && time.Since(began) > slowRequest {
			request.Entries = request.Entries[:accepted]
			break
		}
	}

	// Heartbeats must go on, because they tell when the node is back.
	if err != nil && !isHeartbeat(request) {
		request.Entries = nil // raft reads them again, and an outage can last for days.
		t.awaitReturn(id, to, request.Term)
	}
	return err
}

// repeatsPoll returns a node's last response if a request would tell it nothing new; see pollFilter.
func (t *Transport) repeatsPoll(id raft.ServerID, to raft.ServerAddress, request *raft.AppendEntriesRequest) (
	raft.AppendEntriesResponse, bool) {
	return t.polls.repeats(id, pollOf(to, request, t.progress.matchRound.Load()))
}

func (t *Transport) appendPart(id raft.ServerID, to raft.ServerAddress, request *raft.AppendEntriesRequest,
	answer *raft.AppendEntriesResponse) (err error) {
	if t.hedger == nil || !isHeartbeat(request) {
		return t.NetworkTransport.AppendEntries(id, to, request, answer)
	}

	*answer, err = t.hedger.send(id, to, *request)
	return err
}

func (t *Transport) fill(request *raft.AppendEntriesRequest) {
	if t.options.Node != nil {
		t.options.Node.Fill(request)
	}
}

// parts splits a request into parts of about partBytes, and yields each with the size of its entries. raft limits only
// the number of entries, and the other node may have less memory than this one.
func parts(request *raft.AppendEntriesRequest) iter.Seq2[*raft.AppendEntriesRequest, int] {
	return func(yield func(*raft.AppendEntriesRequest, int) bool) {
		for rest := *request; ; {
			part := rest
			n := 0
			bytes := 0
			for ; n < len(rest.Entries) && bytes < partBytes; n++ {
				bytes += len(rest.Entries[n].Data)
			}

			part.Entries, rest.Entries = rest.Entries[:n], rest.Entries[n:]
			if !yield(&part, bytes) || len(rest.Entries) == 0 {
				return
			}

			rest.PrevLogEntry = part.Entries[n-1].Index
			rest.PrevLogTerm = part.Entries[n-1].Term
		}
	}
}

// begin prepares a request of raft that is about to be sent. end must be called once, with the answer or an error.
func (t *Transport) begin(id raft.ServerID, to raft.ServerAddress, request *raft.AppendEntriesRequest) (
	end func(*raft.AppendEntriesResponse, error)) {
	if t.commits != nil {
		// A follower must not learn of a commit that is not yet on the leader's disk (raftlog.Async).
		request.LeaderCommitIndex = t.options.Node.DurableIndex(request.LeaderCommitIndex)
		t.commits.began(id, to, request)
	}
	t.padder.pad(id, request, t.progress.Of(string(id)).ReceivedAt)
	t.polls.began(id)

	start := time.Now()
	sent := pollOf(to, request, t.progress.matchRound.Load())
	round := t.progress.round.Load()
	return func(answer *raft.AppendEntriesResponse, err error) {
		t.recordAnswer(id, request, answer, start, round, err)
		if err == nil {
			t.padder.onAnswer(id, request)
		}

		var accepted *raft.AppendEntriesResponse
		if err == nil && answer.Success && answer.Term == request.Term {
			accepted = answer
		}
		t.polls.ended(id, sent, isHeartbeat(request), accepted)
		if t.commits != nil {
			t.commits.ended(id, request, accepted != nil)
		}
	}
}

// send sends a request of commitIndexSender.
func (t *Transport) send(id raft.ServerID, to raft.ServerAddress, request *raft.AppendEntriesRequest,
	answer *raft.AppendEntriesResponse) error {
	start := time.Now()
	round := t.progress.round.Load()
	err := t.exchange(id, request, answer, func() error {
		return t.NetworkTransport.AppendEntries(id, to, request, answer)
	})
	t.recordAnswer(id, request, answer, start, round, err)
	return err
}

// recordAnswer updates the follower's progress and promise. start and round say when the request was sent.
func (t *Transport) recordAnswer(id raft.ServerID, request *raft.AppendEntriesRequest,
	answer *raft.AppendEntriesResponse, start time.Time, round uint64, err error) {
	t.progress.recordAnswer(string(id), request, answer, round, time.Since(start), err)
	if err == nil && reportsReceiving(request, answer) {
		t.options.Links.NoteProgress(string(id), RaftLink)
		if t.commits != nil && time.Since(t.progress.Of(string(id)).MatchAt) > slowRequest {
			t.commits.overtake(id)
		}
	}
	if t.options.Promises != nil && err == nil && answer.Success {
		t.options.Promises.recordEntry(string(id), t.options.Promises.withTerm(request, heldAfter(request)))
	}
	if t.options.Node != nil && request.PrevLogEntry == 0 { // a heartbeat
		t.progress.updateDistance(t.options.Node.Voters())
	}
}

// LastIndex asks a node for the last index of its log. The request is an AppendEntries of term 0, which raft answers
// and ignores.
func (t *Transport) LastIndex(s raft.Server) (uint64, error) {
	self, _, err := raftnode.SplitAddress(t.options.Address)
	if err != nil {
		return 0, err
	}
	request := raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax,
		ID: []byte(self), Addr: t.EncodePeer(raft.ServerID(self), t.options.Address)}}
	var answer raft.AppendEntriesResponse
	err = t.AppendEntries(s.ID, s.Address, &request, &answer)
	return answer.LastLog, err
}

// TimeoutNow asks a node to start an election at once.
func (t *Transport) TimeoutNow(id raft.ServerID, to raft.ServerAddress, request *raft.TimeoutNowRequest,
	answer *raft.TimeoutNowResponse) error {
	return t.exchange(id, request, answer, func() error { return t.brief.TimeoutNow(id, to, request, answer) })
}

// Close closes all links of the transport and waits for its goroutines.
func (t *Transport) Close() (err error) {
	t.once.Do(func() {
		// The lock keeps inboundFrom from starting goroutines after the wait below has begun.
		t.mu.Lock()
		t.stop()
		t.mu.Unlock()

		for _, links := range t.outbound() {
			err = errors.Join(err, links.Close())
			links.CloseStreams()
		}

		if t.commits != nil {
			t.commits.close()
		}
		t.work.Wait()
	})
	return err
}

// streamLayer lets raft open links.
type streamLayer struct {
	t      *Transport
	closed chan struct{}
}

// Accept only waits, because Handle serves the inbound links. If it returned before Close, raft would log an error.
func (s streamLayer) Accept() (net.Conn, error) {
	<-s.closed
	return nil, net.ErrClosed
}

// Close ends Accept. raft calls it once.
func (s streamLayer) Close() error {
	close(s.closed)
	return nil
}

func (s streamLayer) Addr() net.Addr { return address(s.t.options.Address) }

// Dial opens a link. If Raft sets no deadline for requests, they time out when they stop making progress.
func (s streamLayer) Dial(to raft.ServerAddress, deadline time.Duration) (net.Conn, error) {
	if s.t.sweeper != nil {
		if err := s.t.sweeper.beforeDial(to); err != nil {
			return nil, dialError{err}
		}
	}

	ctx, cancel := context.WithTimeout(s.t.ctx, cmp.Or(deadline, rpcTimeout))
	defer cancel()

	conn, err := raftnode.Dial(ctx, s.t.options.Links, to, RaftLink)
	if err != nil {
		return nil, dialError{err}
	}
	if deadline == 0 {
		conn.SetProgressTimeout(rpcTimeout)
	}
	return conn, nil
}

// dialError says that a request has failed because no link could be opened.
type dialError struct{ error }

func (e dialError) Unwrap() error { return e.error }

// address is a net.Addr.
type address string

func (a address) Network() string { return "waxwing" }
func (a address) String() string  { return string(a) }
