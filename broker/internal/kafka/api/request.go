package api

import (
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
)

// Defaults of Options. The first two are those of Kafka, and the last is what Flink asks for.
const (
	InitialRebalanceDelayDefault  = 3 * time.Second
	ConsumerSessionTimeoutDefault = 45 * time.Second
	TransactionTimeoutMaxDefault  = time.Hour
)

// Options are the operator's settings for Kafka clients.
type Options struct {
	PublisherHeader bool // fetched records get the header waxwing-publisher

	// Address replaces the registered address of a node that is alone, unless it is empty.
	Address string

	// InitialRebalanceDelay is how long an empty group waits for more members after each one that joins. Zero means the
	// default, and a negative value means no wait.
	InitialRebalanceDelay time.Duration

	// ConsumerSessionTimeout is how long a member of the consumer protocol stays in its group without a heartbeat. Zero
	// means the default.
	ConsumerSessionTimeout time.Duration

	// TransactionTimeoutMax is the longest timeout that a producer may ask for, at most txnstate.TransactionTimeoutMax.
	// Zero means the default.
	TransactionTimeoutMax time.Duration
}

// Conn is what the requests of a connection share.
type Conn struct {
	Session *mux.Session
	Options *Options

	states sync.Map // (*T)(nil) -> *T
}

// Caller returns the caller of the session.
func (c *Conn) Caller() *session.Access { return c.Session.Caller() }

// ConnState returns the connection's one value of type T, in which a handler keeps state between requests. It begins as
// the zero value.
func ConnState[T any](r *Request) *T {
	v, ok := r.states.Load((*T)(nil))
	if !ok {
		v, _ = r.states.LoadOrStore((*T)(nil), new(T))
	}
	return v.(*T)
}

// Software is what a client has called itself in ApiVersions (KIP-511), as a ConnState. Older clients leave it empty.
type Software struct{ Name, Version string }

// JavaClient is the Software.Name of Apache Kafka's own client.
const JavaClient = "apache-kafka-java"

// Request is one request. Only one goroutine at a time may use it.
type Request struct {
	*Conn
	ClientID string        // as the client calls itself
	Right    session.Right // of its row

	releaseFrame, releaseEntries, releaseHeld func()
	deferred                                  []func()
	frameBytes, entries                       int
	reasons                                   map[int16]error
}

// Explain returns code, and keeps the first reason for each code. The connection logs every refusal, and needs this if
// the answer has no field for a message.
func (r *Request) Explain(code int16, reason error) int16 {
	if code != 0 && r.reasons[code] == nil {
		if r.reasons == nil {
			r.reasons = map[int16]error{}
		}
		r.reasons[code] = reason
	}
	return code
}

// Reason returns the text of the reason that Explain has kept for a code, or "".
func (r *Request) Reason(code int16) string {
	if text := Text(r.reasons[code]); text != nil {
		return *text
	}
	return ""
}

// Caller returns the caller of the session, whose checks are for the right of this request.
func (r *Request) Caller() *session.Access { return r.Conn.Caller().For(r.Right) }

// freeBytes is what a request may use without a reservation, so that heartbeats never wait behind large requests.
const freeBytes = 64 << 10

// ReserveFrame waits until the bytes of the request fit the identity's budget. The connection calls it.
func (r *Request) ReserveFrame(bytes int) (err error) {
	r.frameBytes = bytes
	if bytes > freeBytes {
		r.releaseFrame, err = r.Session.Reserve(r.Session.Context(), bytes)
	}
	return err
}

// ReserveEntries waits until n more entries fit the identity's budget, and its clients have read enough of their
// answers. A handler calls it if its answer has more entries than the request. After an error the session has ended.
func (r *Request) ReserveEntries(n int) (err error) {
	// The earlier reservation is given back and the total is taken anew, so that no request holds entries while it waits
	// for more.
	release(&r.releaseEntries)
	in := r.Conn.Caller().Input
	r.entries += n
	if bytes := r.entries * EntryBytes; bytes > freeBytes {
		if r.releaseEntries, err = in.AcquireDecoded(r.Session.Context(), bytes); err != nil {
			return err
		}
	}
	return in.AwaitRoom()
}

// ReserveAnswer waits until a large answer may be encoded. Call it if the answer only points to shared data, and the
// handler has waited: the identity had room when the request was read, but so had any number of others.
func (r *Request) ReserveAnswer(bytes int) error {
	if bytes <= freeBytes {
		return nil
	}

	// An answer that exceeds the budget takes all of it, and so is encoded alone.
	return r.ReserveEntries(min(bytes/EntryBytes, r.EntriesMax()-r.entries))
}

// Padded reports whether the request is larger than it needs to be for this many partitions, even if each is in a topic
// of its own.
func (r *Request) Padded(partitions int) bool {
	return r.frameBytes+r.entries*listedBytes > freeBytes+partitions*EntryBytes
}

// Release gives the reservations back early. A handler must call it before Session.Reserve.
func (r *Request) Release() {
	release(&r.releaseHeld)
	release(&r.releaseEntries)
	release(&r.releaseFrame)
}

func release(f *func()) {
	if *f != nil {
		(*f)()
		*f = nil
	}
}

// Hold makes Release call f. The connection calls Release once the answer is encoded, before it waits for the client.
// If it sends the records of a Fetch without a copy, it calls Release after the write.
func (r *Request) Hold(f func()) { r.releaseHeld = f }

// Defer calls f after the answer was written or dropped.
func (r *Request) Defer(f func()) { r.deferred = append(r.deferred, f) }

// RequireLeader fails on a node without a leader. If it succeeds, the connection ends when the node loses its leader
// before the request is answered.
func (r *Request) RequireLeader() error {
	release, err := r.Session.RequireLeader()
	if err != nil {
		return err
	}

	r.Defer(release)
	return nil
}

// Close releases what the request holds. The connection calls it once.
func (r *Request) Close() {
	r.Release()
	for _, f := range slices.Backward(r.deferred) {
		f()
	}
}
