package deletedtopic

import (
	"io"
	"net"
	"sync"
	"testing"
)

// relay forwards connections to the nodes, but only as many bytes as the test has allowed. So a kill meets a restore in
// the middle of its work, however fast the machine is. Answers pass freely.
type relay struct {
	addresses []string // one for each node

	mu      sync.Mutex
	allowed *sync.Cond // Signaled when budget grows.
	budget  int64      // Guarded by mu. The bytes that may still pass.
}

// unlimited is a budget that no test uses up.
const unlimited = 1 << 50

// startRelay starts a relay without a budget. It stops when the test ends.
func (s *site) startRelay() *relay {
	r := new(relay)
	r.allowed = sync.NewCond(&r.mu)
	for _, id := range s.IDs {
		r.listen(s.t, s.Address(id).Client)
	}

	return r
}

func (r *relay) listen(t *testing.T, node string) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	r.addresses = append(r.addresses, listener.Addr().String())

	var loops sync.WaitGroup
	t.Cleanup(func() {
		listener.Close()
		r.allow(unlimited)
		loops.Wait()
	})

	loops.Go(func() {
		for {
			near, err := listener.Accept()
			if err != nil {
				return
			}

			far, err := net.Dial("tcp", node)
			if err != nil {
				near.Close()
				continue
			}

			loops.Go(func() {
				io.Copy(far, io.TeeReader(near, r))
				far.Close()
			})
			loops.Go(func() {
				io.Copy(near, far)
				near.Close()
			})
		}
	})
}

// Write waits until some budget is left, and charges the bytes to it.
func (r *relay) Write(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for r.budget <= 0 {
		r.allowed.Wait()
	}
	r.budget -= int64(len(b))

	return len(b), nil
}

// allow adds bytes to the budget.
func (r *relay) allow(bytes int64) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.budget += bytes
	r.allowed.Broadcast()
}

func (r *relay) usedUp() bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	return r.budget <= 0
}
