package kafkasession

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/internal/tier"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// Limits of a Fetch.
const (
	fetchBytesMax     = 4 << 20  // of the answer, unless its only record is larger
	fetchScanBytesMax = 32 << 20 // that one attempt looks at, including records that it leaves out
	fetchWaitMax      = time.Minute
	fetchPause        = 50 * time.Millisecond // before it reads again what was too little
)

// Fetch reads from given offsets once, for a client that keeps its own positions. It has the rights and the memory
// budget of a subscription. Each part has its own outcome.
type Fetch struct {
	Parts    []FetchPart
	MinBytes int // it waits for so many bytes, unless a part fails or no more fit
	MaxBytes int // the first record is returned even if it exceeds this or the limit of its part
	Wait     time.Duration
	Encoder  FetchEncoder

	Uncommitted bool // it also returns the records of open and aborted transactions
}

// FetchPart is one partition of a Fetch.
type FetchPart struct {
	Topic     string
	Partition uint32
	Offset    topic.Offset
	MaxBytes  int
	Fetched
}

// Fetched is the outcome of a FetchPart. CodeOutOfRange and CodeNotFound are linearizable.
type Fetched struct {
	Fail     *apierror.Error
	Low, End topic.Offset // of the partition
	Stable   topic.Offset // see state.View.Stable
	From, To int          // its bytes in the output of the encoder

	id      topic.PartitionID
	next    topic.Offset  // after the last one that was read
	until   topic.Offset  // End or Stable
	pending *tier.Pending // its next records are on their way from the bucket
	passed  int           // stored bytes of the batches that it has read to their end
}

// FetchEncoder writes the records of all parts into one output.
type FetchEncoder interface {
	// BeginPart begins the records of a partition. compression is the setting kafka_compression of its topic.
	BeginPart(compression string)
	// Add appends a record, unless the output would then have more than most bytes.
	Add(at topic.Offset, m *batch.Meta, r *batch.Record, most int) bool
	// EndPart ends a part that has all records of the offsets from..next-1. The output stays within most bytes.
	EndPart(from, next topic.Offset, most int)
	// Len is the length of the output. Within a part it can shrink.
	Len() int
	// Reset frees the output.
	Reset()
}

// fetching is a Fetch while it runs. It is a Stream, so that it learns of a new policy and of room in the budget.
type fetching struct {
	*Fetch
	c         *session.Caller
	wake      chan struct{} // has room for one signal
	right     session.Right
	confirmed bool // this node has tried to catch up since the fetch began
	behind    bool // and has failed

	// Of the current attempt.
	reader  session.Reader
	cost    recordCount // its bytes count as unsent
	scanned int
	batch   batch.Batch
	record  batch.Record
	names   batch.Names
}

// Signal implements session.Stream.
func (f *fetching) Signal() { tick.Wake(f.wake) }

// Unsubscribe implements session.Stream. No client knows the number of a fetch.
func (f *fetching) Unsubscribe(*protocol.Unsubscribe) {}

// Run fills in the outcomes. The output counts against the identity's budget until release frees it.
func (m *Fetch) Run(a *session.Access) (release func()) {
	c, right := session.CallerOf(a)
	m.MaxBytes = c.DeliveryBytes(m.MaxBytes)
	f := &fetching{Fetch: m, c: c, wake: make(chan struct{}, 1), right: right}
	if fail := f.run(); fail != nil {
		f.discard()
		for i := range f.Parts {
			f.Parts[i].Fetched = Fetched{Fail: fail}
		}
	}

	var pause time.Duration
	for i := range f.Parts {
		p := &f.Parts[i]
		if p.Fail != nil {
			c.Node.Metrics.Failed(p.Fail)
		}
		pause = max(pause, c.Node.Store.PaceRead(p.id, p.Offset, p.passed))
	}

	if pause > 0 {
		c.FetchAfter.Store(new(time.Now().Add(pause)))
	}

	c.CountDelivered(int64(f.cost.records), int64(f.cost.bytes))
	return f.discard
}

func (f *fetching) run() *apierror.Error {
	c := f.c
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
	c := f.c
	for {
		hadRoom := f.attempt()
		inForce := f.reader.InForce()
		switch {
		case c.Context().Err() != nil:
			return apierror.ErrShutdown
		case !c.Node.Authority.Valid():
			return authz.ErrNoQuorum
		case !inForce:
			f.discard()
		case !f.confirmed && slices.ContainsFunc(f.Parts, FetchPart.mayBeStale):
			f.discard()
			f.confirmed, f.behind = true, c.After(protocol.AfterLinearizable) != nil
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
	return f.cost.bytes >= f.MinBytes ||
		slices.ContainsFunc(f.Parts, func(p FetchPart) bool { return p.Fail != nil || f.scanned > 0 && p.next < p.until })
}

// await waits for a signal, and for new records if there is room for them.
func (f *fetching) await(ctx context.Context, hasRoom bool) {
	n, scanned := f.c.Node, f.scanned
	f.discard()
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

// watch has the fetch signalled when a partition gets a record, until stop is called.
func (f *fetching) watch() (stop func()) {
	log := f.c.Node.Store
	signal := f.Signal
	waiters := make(map[topic.PartitionID]*storage.Waiter, len(f.Parts)) // a request may repeat a partition
	var downloads []func() bool
	for i := range f.Parts {
		if p := &f.Parts[i]; p.pending != nil {
			downloads = append(downloads, p.pending.Then(signal))
		} else if waiters[p.id] == nil {
			waiters[p.id] = &storage.Waiter{Partition: p.id, From: p.next, Wake: signal}
			if !f.Uncommitted {
				waiters[p.id].From = f.c.Node.WakeFrom(p.id, p.next)
			}
			if !log.AddWaiter(waiters[p.id]) {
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
	f.c.Account.Unsent.Sent(f.cost.bytes)
	f.cost, f.scanned = recordCount{}, 0
}
