package e2e

import (
	"net"
	"sync"
	"testing"
)

// cutRelay forwards connections to a broker, and cuts them all after a number of steps. Accepting a connection is a
// step, and so is forwarding what one side has sent.
type cutRelay struct {
	cutAfter  int    // 0 means never
	staysDown bool   // after the cut, it also closes every new connection
	onCut     func() // may be nil

	mu    sync.Mutex
	steps int        // Guarded by mu.
	conns []net.Conn // Guarded by mu.
}

// start returns the address of the relay. stop ends it, and returns the number of steps that it has seen.
func (r *cutRelay) start(t *testing.T, broker string) (address string, stop func() int) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	var loops sync.WaitGroup
	loops.Go(func() {
		for {
			near, err := listener.Accept()
			if err != nil {
				r.mu.Lock()
				defer r.mu.Unlock()
				r.closeAllLocked()
				return
			}

			far, err := net.Dial("tcp", broker)
			if err != nil {
				t.Error(err)
				near.Close()
				continue
			}

			r.step(func() { r.conns = append(r.conns, near, far) })
			loops.Go(func() { r.forwardLoop(near, far) })
			loops.Go(func() { r.forwardLoop(far, near) })
		}
	})

	return listener.Addr().String(), func() int {
		listener.Close()
		loops.Wait()
		return r.steps
	}
}

func (r *cutRelay) forwardLoop(from, to net.Conn) {
	defer to.Close()

	buffer := make([]byte, 64<<10)
	for {
		n, err := from.Read(buffer)
		if err != nil {
			return
		}

		// If the write fails, the loop for the other direction ends the connection.
		r.step(func() { _, _ = to.Write(buffer[:n]) })
	}
}

// step holds the lock while it acts, so that no answer slips through between the last step and the cut.
func (r *cutRelay) step(act func()) {
	r.mu.Lock()
	defer r.mu.Unlock()

	act()
	r.steps++

	if r.steps == r.cutAfter && r.onCut != nil {
		r.onCut()
	}
	if r.steps == r.cutAfter || r.staysDown && r.steps > r.cutAfter {
		r.closeAllLocked()
	}
}

func (r *cutRelay) closeAllLocked() {
	for _, conn := range r.conns {
		conn.Close()
	}
	r.conns = nil
}
