package peer

import (
	"crypto/tls"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/coalesce"
	"github.com/waxwing-mq/waxwing/internal/progress"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Conn is an open link whose ends have authenticated each other. It ends when the other node's certificate expires.
type Conn struct {
	net.Conn
	wire     *progress.Conn // the connection below TLS
	links    *Links
	peer     identity.Peer
	hello    *protocol.PeerHello // the other node's hello
	key      Key
	ends     time.Time   // when the first of the two certificates expires
	accepted bool        // Guarded by Links.mu. Counted in Links.accepted.
	expiry   *time.Timer // Guarded by Links.mu. nil until it is registered.
	once     sync.Once
	closed   atomic.Bool // this node has called Close
	closeErr error
}

func newConn(l *Links, t *tls.Conn, wire *progress.Conn, peer identity.Peer, hello *protocol.PeerHello) *Conn {
	left := min(time.Until(peer.NotAfter), time.Until(l.options.Identity.Leaf().NotAfter))
	return &Conn{Conn: t, wire: wire, links: l, peer: peer, hello: hello, key: Key{hello.Group, hello.Purpose},
		ends: time.Now().Add(left)}
}

func (c *Conn) expire() {
	c.links.log.Warn("peer link ended: the certificate has expired; the nodes reconnect if it has been renewed",
		"peer", c.Node())
	c.Close()
}

// Node is the id of the node at the other end, as its certificate has it.
func (c *Conn) Node() string { return c.peer.Node }

// Key is what the link is for.
func (c *Conn) Key() Key { return c.key }

// Hello returns the other node's hello, with From and To checked. It is read-only.
func (c *Conn) Hello() *protocol.PeerHello { return c.hello }

// SetProgressTimeout makes reads and writes fail after d without progress, in place of any deadline.
func (c *Conn) SetProgressTimeout(d time.Duration) {
	c.wire.SetReadTimeout(d)
	c.wire.SetWriteTimeout(d)
}

// Write sends bytes to the other node. One goroutine at a time may call it.
func (c *Conn) Write(p []byte) (int, error) { return coalesce.Write(c.Conn.(*tls.Conn), p) }

// Close ends the link. It may be called by several goroutines.
func (c *Conn) Close() error {
	c.once.Do(func() {
		c.closed.Store(true)
		c.links.remove(c)
		// Not tls.Conn.Close: it waits to send its closing alert, and the other end may not be reading.
		c.closeErr = c.Conn.(*tls.Conn).NetConn().Close()
	})
	return c.closeErr
}
