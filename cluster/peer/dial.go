package peer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
)

// fallbackAfter is how long an address is tried alone. A silent DNS server or a vanished host takes seconds to fail,
// which is longer than an election may wait (docs/internals/raft.md).
const fallbackAfter = 100 * time.Millisecond

type noFallback struct{}

// WithoutFallback returns a context in which Dial tries only the address that it is given. It is for callers that ask
// whether a node is there.
func WithoutFallback(ctx context.Context) context.Context {
	return context.WithValue(ctx, noFallback{}, true)
}

// Dial opens a link to a node. If the address fails or is slow, it also tries where the node was last known and where
// it is configured: the certificate and the hello prove the node, not the address. An error is a *RefusedError if the
// other node said why, a TLS or network error otherwise; ctx bounds all of it.
func (l *Links) Dial(ctx context.Context, node, address string, key Key) (c *Conn, err error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout+helloTimeout)
	defer cancel()

	d := &dial{links: l, node: node, given: address, key: key}
	addresses := []string{address}
	anywhere := key.Purpose != protocol.PeerFence && ctx.Value(noFallback{}) == nil // a fence goes to another cluster
	if anywhere {
		addresses = l.addresses(node, address)
	}

	if len(addresses) == 1 {
		c, err = d.tryAddress(ctx, address)
	} else {
		c, err = d.race(ctx, addresses)
	}

	if anywhere && identity.IsUntimely(err) {
		l.endLinksTo(node, err)
	}
	return c, err
}

// endLinksTo ends the links to a node whose present certificate is not valid by this node's clock. Links from before
// its renewal would keep raft content, while everything that needs a new link fails.
func (l *Links) endLinksTo(node string, why error) {
	for _, c := range l.list() {
		if c.Node() == node && c.key.Purpose != protocol.PeerFence {
			l.log.Warn("peer link ended; compare the clocks of both nodes", "peer", node, "error", why)
			c.Close()
		}
	}
}

// addresses returns where a node may be, beginning with the given address.
func (l *Links) addresses(node, given string) []string {
	l.mu.Lock()
	defer l.mu.Unlock()

	list := []string{given}
	add := func(address string) {
		if address != "" && !slices.Contains(list, address) {
			list = append(list, address)
		}
	}

	add(l.dialed[node])
	for _, n := range l.options.Configured {
		if n.ID == node {
			add(n.Address)
		}
	}

	// The source port of an accepted link is arbitrary, so its host is combined with the given port.
	if _, port, err := net.SplitHostPort(given); err == nil && l.heard[node] != "" {
		add(net.JoinHostPort(l.heard[node], port))
	}
	return list
}

// rememberLocked notes where the node of a new link is.
func (l *Links) rememberLocked(c *Conn) {
	remote := c.RemoteAddr().String()
	switch {
	case c.key.Purpose == protocol.PeerFence: // the node is of another cluster, which may use the same names
	case c.accepted:
		l.heard[c.Node()], _, _ = net.SplitHostPort(remote)
	default:
		l.dialed[c.Node()] = remote
	}
}

// dial is one call of Dial.
type dial struct {
	links   *Links
	node    string
	given   string // the caller's address; the others are fallbacks
	key     Key
	reached sync.Map // set of the IP:PORT addresses that have accepted a connection
}

var errReached = errors.New("another address leads to the same port")

// race tries the addresses in order. The next one begins after a failure or after fallbackAfter, and the first link
// wins.
func (d *dial) race(ctx context.Context, addresses []string) (*Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	won := make(chan *Conn, 1)
	failed := make(chan struct{}, len(addresses))
	errs := make([]error, len(addresses))
	var attempts sync.WaitGroup

	// The first address is tried even if ctx has ended, so that there is always an error to return.
	for i := 0; i == 0 || i < len(addresses) && ctx.Err() == nil; i++ {
		attempts.Go(func() {
			var c *Conn
			c, errs[i] = d.tryAddress(ctx, addresses[i])
			if errs[i] != nil {
				failed <- struct{}{}
				return
			}

			select {
			case won <- c:
				cancel()
			default:
				c.Close() // another attempt has won
			}
		})

		select {
		case <-failed:
		case <-time.After(fallbackAfter):
		case <-ctx.Done():
		}
	}

	attempts.Wait()
	if len(won) > 0 {
		return <-won, nil
	}
	return nil, joinDialErrors(errs)
}

// joinDialErrors joins the errors of a race. It wraps the error of the first address and any refusal by a node, so that
// callers can branch on them. Other errors are added only as text, because any program may listen at an outdated
// address.
func joinDialErrors(errs []error) error {
	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil || errors.Is(err, errReached) })
	all := errs[0]
	for _, err := range errs[1:] {
		if _, refused := errors.AsType[*RefusedError](err); refused {
			all = fmt.Errorf("%w; %w", all, err)
		} else if !strings.Contains(all.Error(), err.Error()) {
			all = fmt.Errorf("%w; %v", all, err)
		}
	}
	return all
}

// tryAddress opens a link at one address. If several addresses lead to the same IP and port, such as a host name and
// its IP address, only the first gets a handshake.
func (d *dial) tryAddress(ctx context.Context, address string) (*Conn, error) {
	if _, reached := d.reached.Load(address); reached {
		return nil, errReached
	}

	raw, err := d.links.options.Dial(ctx, "tcp", address)
	if err != nil {
		return nil, fmt.Errorf("dial node %s: %w", d.node, err)
	}
	if _, reached := d.reached.LoadOrStore(raw.RemoteAddr().String(), true); reached {
		raw.Close()
		return nil, errReached
	}

	// Closing the connection interrupts the hello when ctx ends. If that has happened, even a link that was just completed
	// is unusable.
	stop := context.AfterFunc(ctx, func() { raw.Close() })
	c, err := d.links.hello(ctx, raw, d.node, d.key, address != d.given)
	if !stop() && err == nil {
		c.Close()
		err = context.Cause(ctx)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("dial node %s at %s: %w", d.node, address, err), raw.Close())
	}
	return c, nil
}
