package client

import (
	"slices"

	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// The rules of filling frames. There is no timer: every answer lets the next frame leave.
const (
	eagerFrames        = 8         // fewer in flight than this: send whatever is there; else gather eagerBytes first
	frameBytes         = 256 << 10 // a larger batch is sent alone
	batchOverheadBytes = 80        // what a broker counts for a batch, besides its topic's name and its records
)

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
	return len(p.ready) > 0 && p.sent < sentBatchesMax && (len(p.sess.pubs) < eagerFrames || p.gathered >= eagerBytes)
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
		batches := p.takeReadyLocked()
		if len(batches) == 0 {
			continue
		}
		id := s.ids.Add(1)
		s.pubs[id] = batches
		for _, b := range batches {
			p.offerLocked(b.queue)
		}
		buf = p.appendFrameLocked(s, buf, batches, id)
	}
	return buf
}

// takeReadyLocked takes the batches of one frame: one from each of the first ready queues, or one atomic batch.
func (p *producer) takeReadyLocked() []*pubBatch {
	batches := make([]*pubBatch, 0, min(len(p.ready), protocol.FramePartitionsMax))
	room, n := min(frameBytes, p.recordLimits.Bytes/2), 0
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
	p.sent += len(batches)
	if p.ready = slices.Delete(p.ready, 0, n); len(p.ready) == 0 {
		p.gathered = 0
	}
	return batches
}

// appendFrameLocked appends the frame that carries the batches. It may release mu for a while.
func (p *producer) appendFrameLocked(s *session, buf []byte, batches []*pubBatch, id uint64) []byte {
	if batches[0].schedule != nil {
		return protocol.AppendFrame(buf, batches[0].scheduleRequest(), id)
	}
	m, q := &s.publish, batches[0].queue
	m.Producer, m.Atomic, m.Batches = q.producerID, q.atomic, m.Batches[:0]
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
