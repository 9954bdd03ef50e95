package identity

import (
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"syscall"
)

// HandshakeBytesMax limits what a peer may send before the handshake is finished. It is four times the size of a long
// chain of large certificates.
const HandshakeBytesMax = 64 << 10

// GuardConn limits what can be read from a connection until Open is called.
type GuardConn struct {
	net.Conn
	left atomic.Int64 // bytes that may still be read; -1 = no limit
}

// Guard wraps a connection before its handshake.
func Guard(c net.Conn) *GuardConn {
	g := &GuardConn{Conn: c}
	g.left.Store(HandshakeBytesMax)
	return g
}

// Open removes the limit after the handshake.
func (g *GuardConn) Open() { g.left.Store(-1) }

func (g *GuardConn) Read(p []byte) (int, error) {
	left := g.left.Load()
	if left < 0 {
		return g.Conn.Read(p)
	}
	if left == 0 {
		return 0, fmt.Errorf("handshake: the peer sent more than %d bytes", HandshakeBytesMax)
	}

	n, err := g.Conn.Read(p[:min(int64(len(p)), left)])
	g.left.CompareAndSwap(left, left-int64(n)) // must not undo a concurrent Open
	return n, err
}

// Probe reports whether a handshake failed with err because the peer hung up before its first byte. Load balancers and
// monitors do that to see whether the port is open.
func (g *GuardConn) Probe(err error) bool {
	return g.left.Load() == HandshakeBytesMax && (errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET))
}

// Drain reads the rest of what a refused peer has sent. Closing a connection with unread bytes resets it, and the peer
// might never see the reason. Set a deadline first. Drain reads at most HandshakeBytesMax.
func Drain(c io.Reader) {
	var sink [1024]byte
	for left := HandshakeBytesMax; left > 0; {
		n, err := c.Read(sink[:])
		if err != nil {
			return
		}
		left -= n
	}
}
