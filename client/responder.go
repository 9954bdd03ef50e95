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

// RespondOptions say how to answer requests.
type RespondOptions struct {
	// Window is how many requests are handled at once, each in its own goroutine. Others go to other responders. At
	// most 10,000; 0 = DefaultRespondWindow.
	Window int
}

// Call is a request that a responder is to answer.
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

// Responder answers requests until it is closed. It reconnects after a lost connection; replies to the requests it was
// handling then are lost.
type Responder struct {
	client  *Client
	id      uint64
	pattern string
	window  int
	handle  func(context.Context, *Call) (Record, error)
	ctx     context.Context // of the handlers
	cancel  context.CancelFunc
	opened  chan struct{} // closed when the first RESPOND is accepted or the responder ends
	done    chan struct{} // closed at the end
	calls   sync.WaitGroup
	slots   chan struct{} // one per running handler; for a moment, two sessions may each send a window

	mu sync.Mutex
	// Guarded by mu.
	sess    *session // where it answers, or asks to; nil = nowhere
	retry   backoff
	closing bool // it must not be attached again
	full    bool // it accepts no more requests
	refused error
	err     error
}

// Respond handles the requests on the topics of a pattern. fn returns the reply, or an error, whose text the client
// that asked gets in a *ResponderError. If there are several responders, one of them gets each request. The context of
// fn ends when the client no longer waits for the reply.
//
// Respond returns when the broker has accepted the responder. It needs the right "consume" on the topics. Errors:
// *DeniedError, *RejectedError, or as Dial.
func (c *Client) Respond(ctx context.Context, pattern string, o RespondOptions,
	fn func(context.Context, *Call) (Record, error)) (*Responder, error) {
	if err := checkContext(ctx, "respond", pattern); err != nil {
		return nil, err
	}

	setDefault(&o.Window, DefaultRespondWindow)
	r := &Responder{client: c, pattern: pattern, window: o.Window, handle: fn, opened: make(chan struct{}),
		done: make(chan struct{}), slots: make(chan struct{}, max(o.Window, 1))}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	s, err := c.register(r, &r.id)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", r.where(), err)
	}
	if s != nil {
		r.attach(s)
	}

	ctx, cancel := c.bounded(ctx)
	defer cancel()

	select {
	case <-r.opened:
	case <-ctx.Done():
		r.mu.Lock()
		err := errors.Join(r.refused, fmt.Errorf("%s: %w", r.where(), ended(ctx)))
		r.mu.Unlock()
		r.end(err)
	}

	if err := r.Err(); err != nil {
		return nil, err
	}
	return r, nil
}

func (r *Responder) where() string { return where("respond", r.pattern) }

// Done is closed when the responder has ended: by Close, or because it lost its right.
func (r *Responder) Done() <-chan struct{} { return r.done }

// Err says why the responder has ended: ErrClosed, *DeniedError, or as Dial; nil = it has not.
func (r *Responder) Err() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// attach asks for requests over a new session.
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
			if old != nil { // only now, so that requests find a responder all the time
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
		return fmt.Errorf("%s: %w", r.where(), err)
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	if r.err != nil || r.full {
		return nil
	}

	call := &Call{Topic: m.Topic, Record: Record(record), Publisher: m.Publisher,
		PublisherSPKI: [32]byte(m.SPKI), PolicyVersion: m.PolicyVer}
	until := time.Now().Add(time.Duration(m.TimeoutMs) * time.Millisecond)
	s.calls.Add(1)
	r.calls.Go(func() {
		defer s.calls.Add(-1)
		ctx, cancel := context.WithDeadline(r.ctx, until)
		defer cancel()
		r.answer(ctx, s, m.Call, call)
	})
	return nil
}

// answer runs the handler and sends what it returns. An answer that cannot be sent becomes a failure that says so.
func (r *Responder) answer(ctx context.Context, s *session, number uint64, call *Call) {
	var record Record
	var err error
	select {
	case r.slots <- struct{}{}:
		scope := newHandlerScope(ctx)
		record, err = r.handle(scope, call)
		scope.ended.Store(true)
		<-r.slots
	case <-ctx.Done():
		err = ctx.Err()
	}

	answer := &protocol.Answer{Call: number}
	if err == nil {
		answer.Record, err = encodeRecord("answer", call.Topic, record, &s.welcome.Limits)
	}
	if err != nil {
		answer.Failed, answer.Text, answer.Record = true, err.Error(), nil
	}

	sent := make(chan struct{})
	s.send(answer, func(protocol.Message, error) { close(sent) })
	select {
	case <-sent:
	case <-r.ctx.Done():
	}
}

// Close accepts no more requests, waits until the current ones are answered, and ends the responder. The handler must
// not call it.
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

	if s != nil { // all assigned requests arrive before this answer
		_, _ = s.ask(ctx, &protocol.Unsubscribe{Sub: r.id})
	}

	r.mu.Lock()
	r.full = true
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
		err = fmt.Errorf("%s: unfinished requests: %w", r.where(), ended(ctx))
	}

	r.end(ErrClosed)
	return err
}

// end ends the responder and the contexts of its handlers; the first reason counts.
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
	if r.closing { // it is unsubscribed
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
