package client

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
)

// DefaultRespondWindow is how many requests a responder handles at once, unless its options say otherwise.
const DefaultRespondWindow = 64

// RespondOptions say how to respond to requests.
type RespondOptions struct {
	// Window is how many requests are handled at once, each in its own goroutine. Further requests go to other responders.
	// The default is DefaultRespondWindow, and the maximum is 10,000.
	Window int
}

// Call is a request that a responder must respond to.
type Call struct {
	Topic string
	Record

	// Publisher is the identity whose certificate sent the request, as the broker has verified it, and PublisherSPKI
	// the SHA-256 of that certificate's public key.
	Publisher     string
	PublisherSPKI [32]byte
	// PolicyVersion is the version of the policy that allowed the request.
	PolicyVersion uint64
}

// Responder responds to requests until it is closed. It reconnects after a lost connection; replies to the requests it
// was handling then are lost.
type Responder struct {
	client  *Client
	id      uint64
	pattern string
	window  int
	handle  func(context.Context, *Call) (Record, error)
	ctx     context.Context // the parent of the handlers' contexts
	cancel  context.CancelFunc
	opened  chan struct{} // closed when the first RESPOND is accepted or the responder ends
	done    chan struct{} // closed when the responder has ended
	calls   sync.WaitGroup

	// slots limits the running handlers to the window. The broker does that too, but for each session, and during a move
	// there are two.
	slots chan struct{}

	mu sync.Mutex
	// Guarded by mu.
	sess     *session // the session over which RESPOND was sent; nil while there is none
	retry    backoff
	closing  bool  // Close has begun, so the responder must not be attached again
	draining bool  // Close waits for the running handlers, so no new one may start
	refused  error // the broker's latest refusal, which explains a timeout of Respond
	err      error // why the responder has ended
}

// Respond handles the requests on the topics of a pattern. fn returns the reply, or an error, whose text the client
// that asked gets in a *ResponderError. If there are several responders, one of them gets each request. The context of
// fn ends at the request's deadline, or when the responder ends. It does not end if the requester cancels earlier.
//
// Respond returns when the broker has accepted the responder. It needs the permission "consume" on the topics. Errors:
// *DeniedError, *RejectedError, or as Dial.
func (c *Client) Respond(ctx context.Context, pattern string, o RespondOptions,
	fn func(context.Context, *Call) (Record, error)) (*Responder, error) {
	if err := checkContext(ctx, "respond", pattern); err != nil {
		return nil, err
	}

	setDefault(&o.Window, DefaultRespondWindow)
	r := &Responder{client: c, pattern: pattern, window: o.Window, handle: fn, opened: make(chan struct{}),
		done: make(chan struct{}), slots: make(chan struct{}, max(o.Window, 1))}

	// The responder outlives ctx, which only limits this call.
	r.ctx, r.cancel = context.WithCancel(context.Background())
	s, err := c.register(r, &r.id)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", r.describe(), err)
	}
	if s != nil { // otherwise Client.attach does this after the reconnect
		r.attach(s)
	}

	ctx, cancel := c.bounded(ctx)
	defer cancel()

	select {
	case <-r.opened:
	case <-ctx.Done():
		// Temporary refusals are retried. The latest one tells the caller why the time ran out.
		r.mu.Lock()
		err := errors.Join(r.refused, fmt.Errorf("%s: %w", r.describe(), contextError(ctx)))
		r.mu.Unlock()
		r.end(err)
	}

	if err := r.Err(); err != nil {
		return nil, err
	}
	return r, nil
}

func (r *Responder) describe() string { return describeOp("respond", r.pattern) }

// Done is closed when the responder has ended: by Close, or with an error such as a lost permission; see Err.
func (r *Responder) Done() <-chan struct{} { return r.done }

// Err returns nil while the responder runs, and then why it has ended: ErrClosed, a *DeniedError, or an error as from
// Dial.
func (r *Responder) Err() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// attach registers the responder over a new session. Respond and Client.attach may both call it, so it does nothing if
// the responder already uses that session or a newer one.
func (r *Responder) attach(s *session) {
	r.mu.Lock()
	if r.err != nil || r.closing || r.sess != nil && r.sess.number >= s.number {
		r.mu.Unlock()
		return
	}

	old := r.sess
	r.sess = s
	s.watch(r.id, r)
	r.mu.Unlock()

	s.send(&protocol.Respond{Sub: r.id, Pattern: r.pattern, Window: uint32(r.window)},
		func(m protocol.Message, err error) {
			if e, ok := m.(*protocol.Error); ok {
				r.onRefused(s, e)
			} else if err == nil {
				r.mu.Lock()
				r.retry.reset()
				closeOnce(r.opened)
				r.mu.Unlock()
			}

			// Leave the old session only now, so that requests find a responder throughout the move.
			if old != nil {
				old.send(&protocol.Unsubscribe{Sub: r.id}, func(protocol.Message, error) { old.unwatch(r.id) })
			}
		})
}

// onRefused tries again later, or ends the responder.
func (r *Responder) onRefused(s *session, e *protocol.Error) {
	err := translate("respond", r.pattern, s.welcome.Identity, e)
	if !retryable(e) {
		r.end(err)
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	if r.sess == s {
		r.sess, r.refused = nil, err
		s.unwatch(r.id)
		time.AfterFunc(r.retry.next(), func() {
			if !s.ended() && !s.retired.Load() { // else the next session attaches it
				r.attach(s)
			}
		})
	}
}

// onCall handles a request on a goroutine of its own. The broker limits their number to the window.
func (r *Responder) onCall(s *session, m *protocol.Call) error {
	record, err := decodeRecord(m.Record, m.SPKI)
	if err != nil {
		return fmt.Errorf("%s: %w", r.describe(), err)
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	if r.err != nil || r.draining {
		return nil
	}

	call := &Call{Topic: m.Topic, Record: Record(record), Publisher: m.Publisher,
		PublisherSPKI: [32]byte(m.SPKI), PolicyVersion: m.PolicyVer}
	until := time.Now().Add(time.Duration(m.TimeoutMs) * time.Millisecond)

	// The reply must go over this session, so keep it open even if it is retired meanwhile.
	s.calls.Add(1)
	r.calls.Go(func() {
		defer s.calls.Add(-1)
		ctx, cancel := context.WithDeadline(r.ctx, until)
		defer cancel()
		r.answer(ctx, s, m.Call, call)
	})
	return nil
}

// answer runs the handler and sends its reply. If the handler fails or its reply is invalid, for example too large, the
// requester gets the text of the error.
func (r *Responder) answer(ctx context.Context, s *session, number uint64, call *Call) {
	var record Record
	var err error
	select {
	case r.slots <- struct{}{}:
		record, err = r.handle(ctx, call)
		<-r.slots
	case <-ctx.Done():
		err = ctx.Err()
	}

	answer := &protocol.Answer{Call: number}
	if err == nil {
		answer.Record, err = encodeRecord("answer", call.Topic, record, &s.welcome.Limits)
	}
	if err != nil {
		answer.Failed = true
		answer.Text = err.Error()
		answer.Record = nil
	}

	// Wait until the broker has the reply, so that Close does not end the connection before that.
	sent := make(chan struct{})
	s.send(answer, func(protocol.Message, error) { close(sent) })
	select {
	case <-sent:
	case <-r.ctx.Done():
	}
}

// Close accepts no more requests, waits until the current ones have been responded to, and ends the responder. The
// handler must not call it.
func (r *Responder) Close() error { return r.closeWithin(context.Background()) }

// closeWithin is Close, but waits at most until ctx ends.
func (r *Responder) closeWithin(ctx context.Context) error {
	r.mu.Lock()
	s := r.sess
	if r.err != nil {
		s = nil
	}
	r.closing = true
	r.mu.Unlock()

	// Stop new requests first. All that the broker has already assigned arrive before its answer, and are still handled.
	// An error means that the connection or ctx has ended, and closing goes on either way.
	if s != nil {
		_, _ = s.ask(ctx, &protocol.Unsubscribe{Sub: r.id})
	}

	// No handler may be added to r.calls once the wait for it has begun.
	r.mu.Lock()
	r.draining = true
	r.mu.Unlock()

	idle := make(chan struct{})
	go func() {
		r.calls.Wait()
		close(idle)
	}()

	var err error
	select {
	case <-idle:
	case <-ctx.Done():
		err = fmt.Errorf("%s: unfinished requests: %w", r.describe(), contextError(ctx))
	}

	r.end(ErrClosed)
	return err
}

// end ends the responder and the contexts of its handlers. Only the first error is kept.
func (r *Responder) end(err error) {
	r.mu.Lock()
	if r.err != nil {
		r.mu.Unlock()
		return
	}

	r.err = err
	s := r.sess
	if s != nil {
		s.unwatch(r.id)
	}
	if r.closing { // closeWithin sends the UNSUBSCRIBE
		s = nil
	}

	closeOnce(r.opened)
	r.mu.Unlock()

	r.cancel()
	close(r.done)
	r.client.unregister(r.id)
	if s != nil {
		s.send(&protocol.Unsubscribe{Sub: r.id}, func(protocol.Message, error) {})
	}
}
