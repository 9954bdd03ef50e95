package client

import (
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// When compression is tried.
const (
	compressBytesMin = 4 << 10 // compressing a smaller batch costs more than it saves
	skipBatchesMax   = 127     // the most batches skipped between two tries, if a topic's records do not compress
)

// compressor compresses the batches of one frame at a time. Each session has one.
type compressor struct {
	batch.Compressor
	blobs []byte // the compressed records of the current frame
}

// compressBackoff skips more of a topic's batches after each one that did not compress. It is guarded by producer.mu.
type compressBackoff struct {
	pause uint8 // how many batches are skipped after the latest try
	left  uint8 // how many of these are still to come
}

// due reports whether to try the next batch.
func (c *compressBackoff) due() bool {
	if c.left == 0 {
		return true
	}
	c.left--
	return false
}

func (c *compressBackoff) tried(paidOff bool) {
	c.pause = min(2*c.pause+1, skipBatchesMax)
	if paidOff {
		c.pause = 0
	}
	c.left = c.pause
}

// compressLocked compresses the records of a frame where that pays off. The batches keep their plain records. mu is
// released meanwhile, so that the program can go on publishing.
func (p *producer) compressLocked(c *compressor, m *protocol.Publish, batches []*pubBatch) {
	// A batch may time out while mu is released. The pin keeps finishLocked from reusing its buffer meanwhile.
	for _, b := range batches {
		b.pins++
	}

	c.blobs = c.blobs[:0]
	for i := range m.Batches {
		part := &m.Batches[i]
		if len(part.Records) < compressBytesMin {
			continue
		}

		t := p.topics[part.Topic]
		if t == nil || !t.compression.due() {
			continue
		}

		p.mu.Unlock()
		blobs, ok := c.Append(c.blobs, part.Records)
		p.mu.Lock()

		t.compression.tried(ok)
		if ok {
			part.Records = blobs[len(c.blobs):] // part is the frame's copy, so the batch is unchanged
		}
		c.blobs = blobs
	}

	for _, b := range batches {
		b.pins--
	}
}
