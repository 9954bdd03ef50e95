package session

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Caller is one connection of an identified client. Its methods may be called by many goroutines.
type Caller struct {
	Node       *Node
	Peer       identity.Peer
	RemoteAddr string
	Account    *Account
	Input      Input
	Output     Output
	Lifetime   *Lifetime
	ReadsZstd  bool // else its subscriptions get batches unpacked; set before its first request
	ReadsShort bool // else its subscriptions get every batch in full; set before its first request
	ReadsPlain bool // subscriptions send it protocol.Records

	BatchVersion uint8 // the newest format of stored batches that it reads; 0 = any. Set before the first request.

	Welcomed protocol.ResolvedTopic // as in its WELCOME; set before its first request

	stranger bool // its identity had no right when it connected
	ctx      context.Context
	window   window         // of publishes without an answer
	reads    chan struct{}  // one per delivery that is being read
	requests chan struct{}  // one per request that is being handled
	work     sync.WaitGroup // requests, and loops of streams
	used     usedTopics
	accepted atomic.Pointer[cluster.AuthVersion] // under which stillAccepted last said yes

	toldThrottled time.Time                 // Owned by whoever passes requests to the session.
	readTicket    atomic.Int64              // a quota.Ticket: the next delivery waits for it
	FetchAfter    atomic.Pointer[time.Time] // the next Fetch waits for it; see storage.Log.PaceRead
	readTimer     atomic.Bool               // a timer will wake the streams

	mu      sync.Mutex
	streams map[uint64]Stream // Guarded by mu. By the client's number.
}

// Output takes what is sent to a caller. Only WaitRoom blocks.
type Output interface {
	// Push sends an answer to the request with this id, or an event if id is 0.
	Push(m protocol.Message, id uint64)

	// Deliver sends records to a subscription. m and its batches may be reused afterwards.
	Deliver(m *protocol.Deliver)

	// HasRoom reports whether more records may be delivered. If not, the caller is woken when they may.
	HasRoom() bool

	// Below reports whether fewer bytes than this wait to be sent.
	Below(bytes int) bool

	// WaitRoom waits until more records may be delivered.
	WaitRoom(ctx context.Context) error
}

func newCaller(ctx context.Context, n *Node, peer identity.Peer, account *Account, t Transport) *Caller {
	return &Caller{Node: n, Peer: peer, RemoteAddr: t.RemoteAddr, Account: account, Output: t.Output, ctx: ctx,
		requests: make(chan struct{}, requestsMax),
		window: window{max: n.Limits.WindowBytes, budget: &account.publishes,
			full: n.Metrics.Limits.WithLabelValues("in_flight_bytes"), freed: make(chan struct{}, 1)},
		reads: make(chan struct{}, readsMax)}
}

// Context ends with the caller's connection.
func (c *Caller) Context() context.Context { return c.ctx }

// Subject is what the current policy says about the caller.
func (c *Caller) Subject() *policy.Subject {
	return c.Node.Authority.Policy().For(string(c.Peer.Principal))
}

// Answer sends the answer to a request: the message, or the error.
func (c *Caller) Answer(id uint64, m protocol.Message, fail *apierror.Error) {
	if fail != nil {
		c.CountFailure(fail)
		c.Output.Push(fail.Message(), id)
		return
	}
	c.Output.Push(m, id)
}

// Audit writes a line about the caller into the audit log.
func (c *Caller) Audit(event string, attributes ...any) {
	list := append([]any{"port", c.Peer.Port().String(), "remote", c.RemoteAddr}, c.Peer.Who()...)
	c.Node.Audit.Info(event, append(list, attributes...)...)
}
