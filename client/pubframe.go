package client

import (
	"cmp"
	"net"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// The rules of filling frames. There is no timer: every answer lets the next frame leave.
const (
	eagerFrames        = 8         // fewer in flight than this: send whatever is there; else gather eagerBytes first
	frameBytes         = 256 << 10 // a larger batch is sent alone
	batchOverheadBytes = 80        // what a broker counts for a batch, besides its topic's name and its records
)

// Over a distance, eagerFrames and eagerBatches grow by one for each step of the round trip. So a record need not wait
// for the answer to earlier ones.
const distanceStep, stepsMax = 500 * time.Microsecond, 48

// roundTrip is the shortest time in which a session has answered a frame that waited for no other.
type roundTrip struct {
	shortest time.Duration // 0 = not known
	id       uint64        // of the latest such frame
	sent     time.Time
}

func (r *roundTrip) answered(id uint64) {
	if id == r.id {
		took := max(time.Since(r.sent), 1)
		r.shortest = min(cmp.Or(r.shortest, took), took)
	}
}

func (r *roundTrip) steps() int { return min(int(r.shortest/distanceStep), stepsMax) }

// sentBatchesMax is about the most batches in flight. More would only wait at the broker; here they grow meanwhile, and
// a broker's work depends on the number of batches.
const sentBatchesMax = 2048

// offerLocked puts the queue on the ready list if it has something to send.
func (p *producer) offerLocked(q *batchQueue) {
	if p.sess == nil || !q.sendable() {
		return
	}
	if q.urgent() {
		p.gathered = eagerBytes
	}
	if !q.ready {
		q.ready = true
		p.ready = append(p.ready, q)
	}
	p.wakeWriterLocked()
}

// frameDueLocked reports whether a frame should be sent now.
func (p *producer) frameDueLocked() bool {
	return len(p.ready) > 0 && p.sent < sentBatchesMax &&
		(len(p.sess.pubs) < eagerFrames+p.trip.steps() || p.gathered >= eagerBytes)
}

func (p *producer) wakeWriterLocked() {
	if p.frameDueLocked() {
		tick.Wake(p.sess.wake)
	}
}

// fill appends frames until buf is about limit long.
func (p *producer) fill(s *session, buf []byte, limit int) []byte {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.sess == s && len(buf) < limit && p.frameDueLocked() {
		if batches := p.takeReadyLocked(); len(batches) > 0 {
			buf = p.sendLocked(s, buf, batches)
		}
	}
	return buf
}

// sendLocked notes that batches are in flight, and appends their frame. It may release mu for a while.
func (p *producer) sendLocked(s *session, buf []byte, batches []*pubBatch) []byte {
	id := s.ids.Add(1)
	p.sent += len(batches)
	s.pubs[id] = batches
	if len(s.pubs) == 1 {
		p.trip.id = id
		p.trip.sent = time.Now()
	}
	for _, b := range batches {
		p.offerLocked(b.queue)
	}
	return p.appendFrameLocked(s, buf, batches, id)
}

// aloneBytesMax is the most that writeAloneLocked writes. Its frame fits into the smallest send buffer of a socket.
const aloneBytesMax = 2 << 10

// writeAloneLocked writes the next batch of q in the caller's goroutine, which saves waking writeLoop, and releases mu
// meanwhile. It reports false unless the write cannot wait. That is so if the connection is a plain socket, and the
// broker has answered the last frame that was written: then it has read everything.
func (p *producer) writeAloneLocked(q *batchQueue) bool {
	s := p.sess
	if s == nil || len(s.pubs) > 0 || !q.sendable() || q.peek().bytes() > aloneBytesMax || !s.writing.TryLock() {
		return false
	}
	defer s.writing.Unlock()

	if _, plain := s.conn.NetConn().(*net.TCPConn); !plain || !s.batchesLast || s.hasControl() {
		return false
	}

	s.alone = p.sendLocked(s, s.alone[:0], []*pubBatch{q.pop()})
	p.mu.Unlock()
	defer p.mu.Lock()

	s.write(s.alone)
	return true
}

// takeReadyLocked takes the batches of one frame: one from each of the first ready queues, or one atomic batch.
func (p *producer) takeReadyLocked() []*pubBatch {
	batches := make([]*pubBatch, 0, min(len(p.ready), protocol.FramePartitionsMax))
	room := min(frameBytes, p.recordLimits.Bytes/2)
	n := 0
	for _, q := range p.ready[:cap(batches)] {
		if q.sendable() {
			room -= batchOverheadBytes + len(q.topic.name) + q.peek().bytes()
			if len(batches) > 0 && (room < 0 || q.atomic || batches[0].queue.atomic) {
				break
			}
			batches = append(batches, q.pop())
		}
		q.ready = false
		n++
	}

	p.ready = slices.Delete(p.ready, 0, n)
	if len(p.ready) == 0 {
		p.gathered = 0
	}
	return batches
}

// appendFrameLocked appends the frame that carries the batches. It may release mu for a while.
func (p *producer) appendFrameLocked(s *session, buf []byte, batches []*pubBatch, id uint64) []byte {
	if batches[0].schedule != nil {
		return protocol.AppendFrame(buf, batches[0].scheduleRequest(), id)
	}

	m := &s.publish
	q := batches[0].queue
	m.Producer = q.producerID
	m.Atomic = q.atomic
	m.Batches = m.Batches[:0]
	for _, b := range batches {
		m.Batches = append(m.Batches, b.parts...)
	}

	if !p.client.opts.DisableCompression && slices.Contains(s.welcome.Features, protocol.FeatureZstd) {
		p.compressLocked(&s.compressor, m, batches)
	}

	buf = protocol.AppendFrame(buf, m, id)
	clear(m.Batches)
	return buf
}
