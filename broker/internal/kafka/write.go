package kafka

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/internal/coalesce"
)

// frames holds buffers for answers of up to pooledBytesMax.
var frames = sync.Pool{New: func() any { return new([]byte) }}

const pooledBytesMax = 8 << 20

// writeLoop completes every request that has started, even after the session has ended, so that each releases its
// memory.
func (c *conn) writeLoop() {
	for e := range c.queue {
		var err error
		if e.finish != nil {
			err = e.finish()
		}

		if err == nil {
			c.write(e)
		} else if !errors.Is(err, api.ErrNoAnswer) {
			c.Session.End(cmp.Or(apierror.As(err), apierror.Invalid("%v", err)))
		}
		e.request.Close()
		if e.isProduce {
			c.produces.done()
		}
	}
}

// write sends an answer, unless the session has ended. It counts against the identity until the client has read it.
func (c *conn) write(e *exchange) {
	if c.Session.Context().Err() != nil {
		return
	}

	c.logRefusals(e)
	if fields := largeRecords(e.answer); fields != nil {
		c.writeUncopied(e, fields)
		return
	}

	frame, free := encode(e)
	defer free()

	sent := c.Session.CountUnsent(len(frame))
	defer sent()

	// The client may read slowly, so everything but the frame is freed before the write.
	e.answer, e.finish = nil, nil
	e.request.Release()
	c.send(frame)
}

// writeUncopied sends the records of a large Fetch from the buffer in which they were encoded. The request holds that
// buffer until it is closed, and counts it against the identity.
func (c *conn) writeUncopied(e *exchange, fields []*[]byte) {
	pieces, addedBytes := encodeAround(e.correlation, e.answer, fields)
	sent := c.Session.CountUnsent(addedBytes)
	defer sent()

	e.answer, e.finish = nil, nil
	c.send(pieces...)
}

// send writes the pieces of one frame, and ends the session if that fails.
func (c *conn) send(pieces ...[]byte) {
	size := 0
	for _, piece := range pieces {
		size += len(piece)
	}

	c.tls.SetWriteDeadline(deadline(size))
	n, err := coalesce.Write(c.tls, pieces...)
	c.sent += uint64(n)
	if err != nil {
		c.Session.End(nil)
	}
}

// encode returns the frame of an answer, which is valid until free is called.
func encode(e *exchange) (frame []byte, free func()) {
	buffer := frames.Get().(*[]byte)
	frame = appendAnswer((*buffer)[:0], e.correlation, e.answer)
	if cap(frame) > pooledBytesMax {
		return frame, func() {}
	}
	*buffer = frame
	if wastesBuffer(len(frame), cap(frame)) {
		defer frames.Put(buffer)
		return bytes.Clone(frame), func() {}
	}
	return frame, func() { frames.Put(buffer) }
}

// wastesBuffer reports whether an answer is so much smaller than its buffer that a slow reader must not keep that.
func wastesBuffer(size, capacity int) bool { return size < capacity/4 }

// appendAnswer appends size, correlation id, tags and fields to an empty frame.
func appendAnswer(frame []byte, correlation uint32, resp kmsg.Response) []byte {
	frame = binary.BigEndian.AppendUint32(append(frame, 0, 0, 0, 0), correlation)

	// Flexible headers end with tagged fields, here none. ApiVersions keeps the old header, which every client can read.
	if resp.IsFlexible() && resp.Key() != int16(kmsg.ApiVersions) {
		frame = append(frame, 0)
	}
	frame = resp.AppendTo(frame)
	binary.BigEndian.PutUint32(frame, uint32(len(frame)-4))
	return frame
}
