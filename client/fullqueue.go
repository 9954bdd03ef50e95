package client

import "github.com/waxwing-mq/waxwing/internal/tick"

// A full queue refuses batches with the code overloaded, perhaps for minutes. The producer repeats them like any batch
// that is refused for now. This file keeps that wait from affecting anything else.

const (
	// overloadedAttemptMax keeps the backoff below half a second, so that publishing resumes soon after there is room.
	overloadedAttemptMax = 3

	// refusedWindowsMax is how many windows of refused records the producer holds besides those of other topics.
	refusedWindowsMax = 3
)

// noteOverloadedLocked is called when the broker has refused a batch of q with the code overloaded.
func (p *producer) noteOverloadedLocked(q *batchQueue) {
	q.retry.attempt = min(q.retry.attempt, overloadedAttemptMax)
	if _, known := p.overloaded[q]; !known {
		p.forgetRecoveredLocked()
		p.overloaded[q] = struct{}{}
		p.wakeAllLocked() // Other topics may have room now.
	}

	p.wasOverloaded = true
	tick.Wake(p.client.wakeLeaderLoop) // see publishesAsWorker
}

// forgetRecoveredLocked removes the queues from p.overloaded that are empty, or have had a batch accepted since.
func (p *producer) forgetRecoveredLocked() {
	for q := range p.overloaded {
		if len(q.batches) == 0 || q.retry.attempt == 0 {
			delete(p.overloaded, q)
		}
	}
}

// hasRoomLocked reports whether n more bytes for a topic fit in the window. An empty window takes a record of any size,
// which could otherwise never be sent. The refused records of other topics do not count.
func (p *producer) hasRoomLocked(name string, n int) bool {
	fits := func(pending int) bool { return pending == 0 || pending+p.unrouted*unroutedOverheadBytes+n <= p.window }
	if fits(p.pendingBytes) {
		return true
	}

	p.forgetRecoveredLocked()
	refused := 0
	for q := range p.overloaded {
		for _, b := range q.batches {
			if b.parts[0].Topic != name {
				refused += b.bytes()
			}
		}
	}
	return fits(p.pendingBytes - min(refused, refusedWindowsMax*p.window))
}

// publishesAsWorker reports whether the producer must use the main session. A full queue takes more records from its
// own workers, and the broker recognizes a worker by the consumers on its connection.
func (c *Client) publishesAsWorker() bool {
	p := c.producer
	p.mu.Lock()
	wasOverloaded := p.wasOverloaded
	p.mu.Unlock()

	return wasOverloaded && len(streamsOf[*Consumer](c)) > 0
}
