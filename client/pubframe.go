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
	eagerFrames        = 8         // with this many frames in flight, the next waits until it has eagerBytes
	frameBytes         = 256 << 10 // the usual limit of a frame; a larger batch is sent alone
	batchOverheadBytes = 80        // what a broker counts for a batch, besides its topic's name and its records
)

// For a distant broker, eagerFrames and eagerBatches grow by one for each distanceStep of the round-trip time, by at
// most stepsMax. So a record need not wait a whole round trip for the answer to earlier ones.
const distanceStep, stepsMax = 500 * time.Microsecond, 48

// roundTrip measures the round-trip time of a session. It times only frames that were sent while no other was in
// flight, and keeps the minimum, so that queueing does not count as distance.
type roundTrip struct {
	shortest time.Duration // 0 until the first measurement
	id       uint64        // the request ID of the frame that is being timed
	sent     time.Time
}

func (r *roundTrip) answered(id uint64) {
	if id == r.id {
		took := max(time.Since(r.sent), 1)
		r.shortest = min(cmp.Or(r.shortest, took), took)
	}
}

func (r *roundTrip) steps() int { return min(int(r.shortest/distanceStep), stepsMax) }

// sentBatchesMax is roughly the most batches in flight. More would only wait at the broker. While they wait in the
// client they collect more records, which saves work: the broker's cost depends on the number of batches.
const sentBatchesMax = 2048

// offerLocked puts the queue on the ready list if it has something to send.
func (p *producer) offerLocked(q *batchQueue) {
	if p.sess == nil || !q.sendable() {
		return
	}
	if q.urgent() {
		p.gatheredBytes = eagerBytes // makes the next frame due at once
	}
	if !q.ready {
		q.ready = true
		p.ready = append(p.ready, q)
	}
	p.wakeWriterLocked()
}

// frameDueLocked reports whether a frame should be sent now.
func (p *producer) frameDueLocked() bool {
	return len(p.ready) > 0 && p.sentBatches < sentBatchesMax &&
		(len(p.sess.pubs) < eagerFrames+p.trip.steps() || p.gatheredBytes >= eagerBytes)
}

func (p *producer) wakeWriterLocked() {
	if p.frameDueLocked() {
		tick.Wake(p.sess.wake)
	}
}

// fill appends the frames that are due to buf, until that has at least limit bytes.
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
	p.sentBatches += len(batches)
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

// writeAloneLocked tries to write the next batch of q in the caller's goroutine, which saves waking writeLoop. It
// reports whether it did, and releases mu during the write.
//
// PublishAsync must not block on the network, so it writes only if the socket's send buffer is known to be empty.
func (p *producer) writeAloneLocked(q *batchQueue) bool {
	s := p.sess
	if s == nil || len(s.pubs) > 0 || !q.sendable() || q.peek().bytes() > aloneBytesMax {
		return false
	}

	// writeLoop takes these two locks in the other order, so waiting here could deadlock.
	if !s.writing.TryLock() {
		return false
	}
	defer s.writing.Unlock()

	// All publishes are answered. If the last frame was one of them, the broker has read everything. A connection other
	// than a plain socket may block anyway, and queued control frames must go first.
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

			// The first batch is always taken, however large it is. An atomic batch has its own producer ID, so it cannot share
			// a frame.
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
		p.gatheredBytes = 0
	}
	return batches
}

// appendFrameLocked appends the frame that carries the batches. It may release mu for a while.
func (p *producer) appendFrameLocked(s *session, buf []byte, batches []*pubBatch, id uint64) []byte {
	if batches[0].schedule != nil {
		return protocol.AppendFrame(buf, batches[0].scheduleRequest(), id)
	}
	if b := batches[0]; b.keyed != nil {
		return protocol.AppendFrame(buf, b.keyed.request(&b.parts[0]), id)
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
	clear(m.Batches) // the reused message must not keep the records alive
	return buf
}
