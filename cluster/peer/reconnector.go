package peer

import (
	"context"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

// Reconnector keeps a link open to one node, or to whichever node has a role such as leader. It opens the link, lets
// Serve use it, and opens it again when it has ended. Make it with NewReconnector and call Run.
type Reconnector struct {
	options ReconnectorOptions
	wake    chan struct{} // cap 1
}

// Node is a node and where other nodes reach it. The zero value is no node.
type Node struct {
	ID      string
	Address string // HOST:PORT of its peer port
}

// ReconnectorOptions of a Reconnector.
type ReconnectorOptions struct {
	// Dial opens a link to a node.
	Dial func(ctx context.Context, to Node) (*Conn, error)

	// Target returns the node to which there should be a link now, or the zero value for none. It is called again after
	// Wake. If the result has changed, the open link is closed.
	Target func() Node

	// Serve uses a link until the link fails or ctx ends. The link is closed when Serve returns.
	Serve func(ctx context.Context, c *Conn) error

	// Failed is called with the reason why there is no link, unless the target has changed. It may be nil.
	Failed func(to Node, err error)

	// PauseMin is the pause after a failure. It doubles up to PauseMax while failures follow each other. A Wake ends
	// it.
	PauseMin, PauseMax time.Duration
}

// Dialer returns a ReconnectorOptions.Dial for links with a key.
func (l *Links) Dialer(key Key) func(context.Context, Node) (*Conn, error) {
	return func(ctx context.Context, to Node) (*Conn, error) { return l.Dial(ctx, to.ID, to.Address, key) }
}

// NewReconnector makes a reconnector; nothing is dialed before Run.
func NewReconnector(o ReconnectorOptions) *Reconnector {
	return &Reconnector{options: o, wake: make(chan struct{}, 1)}
}

// Wake says that Target may have changed, or that the node can be reached again. It does not block.
func (r *Reconnector) Wake() { tick.Wake(r.wake) }

// Run keeps the link open until ctx ends.
func (r *Reconnector) Run(ctx context.Context) {
	o := &r.options
	backoff := tick.Backoff{Min: o.PauseMin, Max: o.PauseMax}
	for ctx.Err() == nil {
		to := o.Target()
		if to == (Node{}) {
			r.await(ctx, nil)
			continue
		}

		began := time.Now()
		err := r.connect(ctx, to)

		// A link that was closed for a new target has not failed, so the new target is dialed at once.
		if ctx.Err() != nil || o.Target() != to {
			backoff.Reset()
			continue
		}
		if o.Failed != nil {
			o.Failed(to, err)
		}

		// The back-off grows only while attempts fail quickly.
		if time.Since(began) > linkTimeout {
			backoff.Reset()
		}

		if r.await(ctx, time.After(backoff.Next())) {
			backoff.Reset()
		}
	}
}

// await waits for Wake, a timer or the end of ctx, and says whether it was Wake.
func (r *Reconnector) await(ctx context.Context, timer <-chan time.Time) (woken bool) {
	select {
	case <-r.wake:
		return true
	case <-timer:
	case <-ctx.Done():
	}
	return false
}

// connect opens a link and serves it, until it fails, the target changes or ctx ends.
func (r *Reconnector) connect(ctx context.Context, to Node) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	ended := make(chan error, 1)
	go func() { ended <- r.serve(ctx, to) }()
	for {
		select {
		case err := <-ended:
			return err
		case <-r.wake:
			if r.options.Target() != to {
				cancel()
			}
		}
	}
}

func (r *Reconnector) serve(ctx context.Context, to Node) error {
	c, err := r.options.Dial(ctx, to)
	if err != nil {
		return err
	}
	defer c.Close()
	return r.options.Serve(ctx, c)
}
