package audit

import (
	"bytes"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

// queueBytesMax limits the lines that wait for one log's disk.
const queueBytesMax = 8 << 20

// queue holds lines until the one goroutine that writes them takes them.
type queue struct {
	filled  chan struct{} // cap 1
	dropped prometheus.Counter

	mu    sync.Mutex
	lines [][]byte // Guarded by mu.
	bytes int      // Guarded by mu.
	lost  int      // Guarded by mu. Lines that did not fit since the last take.
}

// Write queues a line of the JSON handler. It never blocks.
func (q *queue) Write(line []byte) (int, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.bytes+len(line) > queueBytesMax {
		q.lost++
		q.dropped.Inc()
	} else {
		q.lines = append(q.lines, bytes.Clone(line))
		q.bytes += len(line)
	}
	tick.Wake(q.filled)
	return len(line), nil
}

// take empties the queue.
func (q *queue) take() (lines [][]byte, lost int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	lines, lost = q.lines, q.lost
	q.lines = nil
	q.bytes = 0
	q.lost = 0
	return lines, lost
}
