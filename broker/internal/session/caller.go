package session

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/leader"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Caller is one connection of an identified client. Its methods may be called by many goroutines.
type Caller struct {
	Node       *Node
	Peer       identity.Peer
	RemoteAddr string
	Account    *Account
	Unsent     *Share // The connection's part of Account.Unsent.
	Input      Input
	Output     Output
	Lifetime   *Lifetime
	Fence      leader.Fence // That of the node when the client connected.

	// The front end sets these fields before the first request.
	ReadsZstd     bool                   // The client can decompress batches. Otherwise its subscriptions unpack them.
	ReadsZstdRuns bool                   // The client can decompress a run that is a whole batch.
	ReadsShort    bool                   // The client understands batches that share their publishers; see shorten.
	ReadsPlain    bool                   // The client wants protocol.Records instead of stored batches.
	ReadsPieces   bool                   // The client does not get stored batches, so a delivery may have a piece of one.
	IsWorker      bool                   // The client runs jobs that it gets on another connection.
	BatchVersion  uint8                  // The newest batch format that the client understands, or 0 for any.
	Welcomed      protocol.ResolvedTopic // The topic that WELCOME has described to the client.

	unprivileged bool // The identity had no right at all when it connected.
	ctx          context.Context
	shareOf      func(stream uint64) *Share // Transport.ShareOf
	window       window                     // Limits the bytes of unanswered publishes.
	reads        chan struct{}              // Holds one element for each delivery that is being read.
	requests     chan struct{}              // Holds one element for each request that is being handled.
	work         sync.WaitGroup             // Counts the goroutines of requests and streams.
	used         usedTopics
	accepted     atomic.Pointer[cluster.AuthVersion] // The last version under which stillAccepted succeeded.

	credentialOnce sync.Once
	credential     []byte // Set by credentialOnce; see scheduleCredential.

	// toldThrottled is when the client last got EventThrottled. Owned by the goroutine that reads requests.
	toldThrottled time.Time

	// importBlocked is since when an import has lacked disk space, or zero. Owned by the same goroutine.
	importBlocked time.Time

	// readTicket is the quota.Ticket that the next delivery waits for.
	readTicket atomic.Int64

	// FetchAfter is the earliest time for the next Kafka fetch; see storage.Log.PaceRead.
	FetchAfter atomic.Pointer[time.Time]

	// readTimer is set while a timer is running that will wake the streams to check the read quota again.
	readTimer atomic.Bool

	mu      sync.Mutex
	streams map[uint64]Stream // Guarded by mu. The key is the number that the client chose.
}

// Output queues the messages for a client. Each front end implements it. Only WaitRoom blocks.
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
	c := &Caller{Node: n, Peer: peer, RemoteAddr: t.RemoteAddr, Account: account, Output: t.Output, ctx: ctx,
		shareOf: t.ShareOf, requests: make(chan struct{}, requestsMax),
		window: window{max: n.Limits.WindowBytes, budget: &account.publishes, waits: n.Accounts.waits.publishesShare,
			full: n.Metrics.Limits.WithLabelValues("in_flight_bytes"), freed: make(chan struct{}, 1)},
		reads: make(chan struct{}, readsMax), Fence: n.Replica.Leadership().Fence()}
	c.Unsent = c.NewShare()
	c.Input = newInput(c)
	return c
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
