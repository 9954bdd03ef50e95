package kafkasession

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// Limits of a Fetch.
const (
	fetchBytesMax      = 4 << 20   // the size of the answer, unless its only record is larger
	fetchPlainBytesMax = 16 << 20  // what the compressed batches of an answer may take in the client's memory
	fetchBytesLarge    = 512 << 10 // the size from which an answer may end a batch before its limit
	fetchScanBytesMax  = 32 << 20  // the bytes that one attempt looks at, including records that it leaves out
	fetchWaitMax       = time.Minute
	fetchPause         = 50 * time.Millisecond // the least time between attempts that have found too few bytes
)

// Fetch reads from given offsets once, for a client that keeps its own positions. It has the rights and the memory
// budget of a subscription. Each part has its own outcome.
type Fetch struct {
	Parts    []FetchPart
	MinBytes int // The fetch waits for this many bytes, unless a part fails or no more fit.
	MaxBytes int // The first record is returned even if it exceeds this or the limit of its part.
	Wait     time.Duration
	Encoder  FetchEncoder
	Router   Router // nil = this node serves all parts

	Uncommitted bool // Also return the records of open and aborted transactions.
}

// FetchPart is one partition of a Fetch.
type FetchPart struct {
	Topic     string
	Partition uint32
	Offset    topic.Offset
	MaxBytes  int
	Fetched
}

// Fetched is the outcome of a FetchPart. CodeOutOfRange and CodeNotFound are only reported after this node has caught
// up with the leader.
type Fetched struct {
	Fail     *apierror.Error
	Route    Route
	Low, End topic.Offset // the first and the next offset of the partition
	Stable   topic.Offset // see state.View.Stable
	From, To int          // the range of this part's bytes in the output of the encoder

	id      topic.PartitionID
	inQueue bool
	blocked bool          // The next record is a job that the caller may not read, or the budget has no room for it.
	first   topic.Offset  // where reading begins: Offset or, in a queue, Low if that is later
	next    topic.Offset  // the offset at which reading continues
	until   topic.Offset  // where reading stops: End or Stable
	pending *tier.Pending // set while the next records are on their way from the bucket
	passed  int           // the stored bytes of the batches that were read completely
}

// FetchEncoder writes the records of all parts into one output.
type FetchEncoder interface {
	// BeginPart begins the records of a partition. compression is the compression.type of its topic.
	BeginPart(compression string)

	// Add appends a record, unless the output would then exceed maxBytes.
	Add(at topic.Offset, m *batch.Meta, r *batch.Record, maxBytes int) bool

	// StoredSize returns how many bytes AddStored would append for a batch, or 0 if its records must go through Add.
	StoredSize(b *batch.Batch) int

	// AddStored appends all records of a batch, compressed as they are stored.
	AddStored(b *batch.Batch)

	// EndPart ends a part that has all records of the offsets from..next-1. The output stays within maxBytes.
	EndPart(from, next topic.Offset, maxBytes int)

	// Len is the length of the output. Within a part it can shrink.
	Len() int

	// Reset frees the output.
	Reset()
}

// fetching is a Fetch while it runs. It is a Stream, so that it learns of a new policy and of room in the budget.
type fetching struct {
	*Fetch
	caller       *session.Caller
	wake         chan struct{} // has room for one signal
	right        session.Right
	triedCatchUp bool // This node has tried to catch up with the leader since the fetch began.
	behind       bool // Catching up has failed.

	// These fields belong to the current attempt.
	reader     session.Reader
	cost       recordCount // the encoded records, whose bytes are counted in Caller.Unsent
	plainBytes int         // their size before the encoder has compressed them
	full       bool        // The connection's share has no room for more.
	scanned    int
	batch      batch.Batch
	record     batch.Record
	names      batch.Names

	finished groupstate.FinishedJobs // the jobs that are left out of the current part

	lastBatchBytes int // what the batch that was read last adds to an answer, approximately
}

// Signal implements session.Stream.
func (f *fetching) Signal() { tick.Wake(f.wake) }

// Unsubscribe implements session.Stream. No client knows the number of a fetch.
func (f *fetching) Unsubscribe(*protocol.Unsubscribe) {}

// Run fills in the outcomes. The output counts against the connection's share until release frees it.
func (f *Fetch) Run(a *session.Access) (release func()) {
	c, right := session.CallerOf(a)
	f.MaxBytes = c.LimitDelivery(f.MaxBytes)
	running := &fetching{Fetch: f, caller: c, wake: make(chan struct{}, 1), right: right,
		reader: c.NewReader(right.Verb)}
	if fail := running.run(); fail != nil {
		running.discard()
		for i := range running.Parts {
			running.Parts[i].Fetched = Fetched{Fail: fail}
		}
		running.routeFailed()
	}

	// The store slows down readers of old records. The next fetch takes the pause, so these records are not held in memory
	// meanwhile.
	var pause time.Duration
	for i := range running.Parts {
		p := &running.Parts[i]
		if p.Fail != nil {
			c.Node.Metrics.Failed(p.Fail)
		}
		pause = max(pause, c.Node.Store.PaceRead(p.id, p.first, p.passed))
	}

	if pause > 0 {
		c.FetchAfter.Store(new(time.Now().Add(pause)))
	}

	running.reader.CountDelivered(int64(running.cost.records), int64(running.cost.bytes))
	return running.outputReleaser()
}

// run registers the fetch under the limits of a subscription, and polls. An error applies to all parts.
func (f *fetching) run() *apierror.Error {
	c := f.caller
	if fail := c.ReservePositions(len(f.Parts)); fail != nil {
		return fail
	}
	defer c.Account.ReleasePositions(len(f.Parts))

	id := rand.Uint64()
	if fail := c.AddStream(id, f); fail != nil {
		return fail
	}
	defer c.RemoveStream(id, f)

	ctx, cancel := context.WithTimeout(c.Context(), min(f.Wait, fetchWaitMax))
	defer cancel()

	if after := c.FetchAfter.Swap(nil); after != nil {
		tick.Pause(c.Context(), time.Until(*after))
	}
	return f.poll(ctx)
}

// poll reads until the answer is good enough, or ctx has ended. It keeps no records while it waits.
func (f *fetching) poll(ctx context.Context) *apierror.Error {
	c := f.caller
	for {
		hadRoom := f.attempt()
		inForce := f.reader.InForce()
		switch {
		case c.Context().Err() != nil:
			return apierror.ErrShutdown
		case !c.Node.Authority.Valid():
			return authz.ErrNoQuorum
		case !inForce: // The policy has changed during the read.
			f.discard()
		case !f.triedCatchUp && slices.ContainsFunc(f.Parts, FetchPart.mayBeStale):
			// The client may come from a node that is ahead of this one, and would reset its position after such an error. So
			// catch up once, and try again.
			f.discard()
			f.triedCatchUp = true
			f.behind = c.After(protocol.AfterLinearizable) != nil
		case ctx.Err() != nil || f.enough():
			return nil
		default:
			f.await(ctx, hadRoom)
		}
	}
}

// mayBeStale reports whether the part has an error that a node with a newer state might not give.
func (p FetchPart) mayBeStale() bool {
	return p.Fail != nil && (p.Fail.Code() == protocol.CodeOutOfRange || p.Fail.Code() == protocol.CodeNotFound)
}

// enough reports whether waiting would not improve the answer.
func (f *fetching) enough() bool {
	if f.cost.bytes >= f.MinBytes {
		return true
	}
	return slices.ContainsFunc(f.Parts, func(p FetchPart) bool {
		stoppedEarly := f.scanned > 0 && p.next < p.until && !p.blocked // More records exist than the attempt could return.
		return p.Fail != nil || p.Route.leaves() || stoppedEarly
	})
}

// await waits for a signal, and for new records if there is room for them.
func (f *fetching) await(ctx context.Context, hasRoom bool) {
	n, scanned := f.caller.Node, f.scanned
	f.discard()

	// The next attempt reads the same records again, so do not start one for each new record.
	if scanned > 0 {
		tick.Pause(ctx, fetchPause)
	}
	if hasRoom {
		defer n.Replica.WatchCommits()()
		defer f.watch()()
	}

	select {
	case <-f.wake:
	case <-ctx.Done():
	}
}

// watch signals the fetch when a partition gets a record or its download ends, until stop is called.
func (f *fetching) watch() (stop func()) {
	log := f.caller.Node.Store
	signal := f.Signal
	waiters := make(map[topic.PartitionID]*storage.Waiter, len(f.Parts)) // a request may repeat a partition
	var downloads []func() bool
	for i := range f.Parts {
		if p := &f.Parts[i]; p.pending != nil {
			downloads = append(downloads, p.pending.Then(signal))
		} else if waiters[p.id] == nil && !p.blocked {
			waiters[p.id] = &storage.Waiter{Partition: p.id, From: p.next, Wake: signal}
			if !f.Uncommitted {
				waiters[p.id].From = f.caller.Node.WakeFrom(p.id, p.next)
			}
			if !log.AddWaiter(waiters[p.id]) { // A record has arrived since the attempt.
				signal()
			}
		}
	}

	return func() {
		for _, w := range waiters {
			log.RemoveWaiter(w)
		}
		for _, stop := range downloads {
			stop()
		}
	}
}

// discard frees what the last attempt has read.
func (f *fetching) discard() {
	f.Encoder.Reset()
	f.caller.Unsent.Sent(f.cost.bytes)
	f.cost, f.scanned = recordCount{}, 0
	f.plainBytes = 0
	f.full = false
}
