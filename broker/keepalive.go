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

// begin starts the timer. It runs for every frame, so the timer is reused.
func (a *keepAlive) begin(c *conn) {
	a.on.Store(true)
	if a.timer != nil {
		a.timer.Reset(keepAliveInterval)
		return
	}

	// The callback reads a.timer, so it must wait until that is assigned.
	made := make(chan struct{})
	a.timer = time.AfterFunc(keepAliveInterval, func() {
		<-made
		if a.on.Load() {
			// If the client does not read its answers, the delay is its own fault, and its leases may expire.
			if c.out.Below(writePiece) {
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
