package broker

import (
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
)

// progressFeature in HELLO asks for PINGs while the bytes of a frame arrive.
const progressFeature = "progress"

// progressReader reads a connection, and tells the client that its bytes arrive. On a slow link, the client's own PING
// waits behind its data. Buffers on the way hide from the client whether that data moves, so it could not tell such a
// link from a frozen node.
type progressReader struct {
	conn     *conn
	wanted   bool      // the client has offered progressFeature
	reported time.Time // when the last PING was queued
}

func (r *progressReader) Read(b []byte) (int, error) {
	n, err := r.conn.tls.Read(b)

	// A small frame that arrives whole gets no PING. Otherwise each late PONG would cause the next one.
	withinFrame := n > 0 && !r.conn.frameBegan.IsZero()
	if r.wanted && withinFrame && time.Since(r.reported) >= keepAliveInterval {
		r.reported = time.Now()
		r.conn.out.Push(&protocol.Ping{}, 0)
	}
	return n, err
}
