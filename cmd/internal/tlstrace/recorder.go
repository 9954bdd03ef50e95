package tlstrace

import (
	"net"
	"slices"
	"sync"
	"time"
)

// Segment is what one read or write of a connection carried.
type Segment struct {
	At         time.Time
	FromClient bool
	Data       []byte
}

// recorder is the client's connection, and keeps a copy of everything that it carries. Its methods may be called by
// many goroutines.
type recorder struct {
	net.Conn

	mu       sync.Mutex
	segments []Segment // Guarded by mu.
}

// Read implements net.Conn.
func (r *recorder) Read(p []byte) (int, error) {
	n, err := r.Conn.Read(p)
	r.add(false, p[:n])
	return n, err
}

// Write implements net.Conn.
func (r *recorder) Write(p []byte) (int, error) {
	r.add(true, p) // record it first, so that it comes before the server's answer
	return r.Conn.Write(p)
}

func (r *recorder) add(fromClient bool, data []byte) {
	if len(data) == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.segments = append(r.segments, Segment{At: time.Now(), FromClient: fromClient, Data: slices.Clone(data)})
}

// recorded returns what was recorded so far, in order.
func (r *recorder) recorded() []Segment {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.segments)
}
