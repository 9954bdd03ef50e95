package broker

import (
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
)

// keepAliveInterval is how long a frame may block the reader before the client gets a PING. A blocked reader does not
// answer the client's own PINGs, and the client would take the broker for dead.
const keepAliveInterval = time.Second

// keepAlive sends a PING each second between begin and end, and keeps the client's leases. It is for one goroutine.
type keepAlive struct {
	on    atomic.Bool
	timer *time.Timer
}

func (a *keepAlive) begin(c *conn) {
	a.on.Store(true)
	if a.timer != nil {
		a.timer.Reset(keepAliveInterval)
		return
	}

	made := make(chan struct{})
	a.timer = time.AfterFunc(keepAliveInterval, func() {
		<-made
		if a.on.Load() {
			if c.out.Below(writePiece) { // A client that does not read its answers holds itself up.
				c.caller.KeepLeases()
			}
			c.out.Push(&protocol.Ping{}, 0)
			a.timer.Reset(keepAliveInterval)
		}
	})

	close(made)
}

func (a *keepAlive) end() {
	a.on.Store(false)
	if a.timer != nil {
		a.timer.Stop()
	}
}
