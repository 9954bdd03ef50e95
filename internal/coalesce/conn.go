package coalesce

import (
	"bufio"
	"cmp"
	"crypto/tls"
	"net"
	"sync"
)

const (
	recordBytes = 16 << 10 // the most plain text that one TLS record holds (RFC 8446, section 5.1)
	bufferBytes = 256 << 10

	// buffersMax bounds the memory of the process, because a receiver that does not read keeps its buffer in use. While
	// all are in use, further writes are sent record by record.
	buffersMax = 16
)

var (
	buffers      = sync.Pool{New: func() any { return bufio.NewWriterSize(nil, bufferBytes) }}
	buffersInUse = make(chan struct{}, buffersMax)
)

// Write is t.Write for each piece, with fewer system calls if the connection below t is a *Conn. Only one goroutine at
// a time may write to t. After an error it is unknown how much was sent, and all later writes fail.
func Write(t *tls.Conn, pieces ...[]byte) (int, error) {
	below, ok := t.NetConn().(*Conn)
	if !ok || len(pieces) == 1 && len(pieces[0]) <= recordBytes {
		return writeEach(t, pieces)
	}

	select {
	case buffersInUse <- struct{}{}:
		defer func() { <-buffersInUse }()
	default:
		return writeEach(t, pieces)
	}

	below.collect()
	n, writeErr := writeEach(t, pieces)
	flushErr := below.flush()
	if err := cmp.Or(writeErr, flushErr); err != nil {
		return 0, err
	}
	return n, nil
}

// writeEach writes the pieces until one fails.
func writeEach(t *tls.Conn, pieces [][]byte) (written int, _ error) {
	for _, piece := range pieces {
		n, err := t.Write(piece)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// Conn is the connection below TLS. Outside the function Write it passes all bytes on at once.
type Conn struct {
	net.Conn

	// TLS also writes from the goroutine that reads, to answer a key update. mu is held while bytes are sent, so that
	// such a record cannot overtake those in the buffer.
	mu     sync.Mutex
	buffer *bufio.Writer // Guarded by mu. It is nil unless records are being collected.
	err    error         // Guarded by mu. Why collected records were lost, which TLS counts as sent.
}

// Write sends or collects a record.
func (c *Conn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	switch {
	case c.err != nil:
		return 0, c.err
	case c.buffer != nil:
		return c.buffer.Write(p)
	}
	return c.Conn.Write(p)
}

// collect begins to collect records. They are sent whenever the buffer is full.
func (c *Conn) collect() {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.buffer == nil {
		c.buffer = buffers.Get().(*bufio.Writer)
		c.buffer.Reset(c.Conn)
	}
}

// flush sends the remaining records, and ends the collecting.
func (c *Conn) flush() error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.buffer == nil {
		return c.err
	}

	err := c.buffer.Flush()
	c.err = cmp.Or(c.err, err)

	c.buffer.Reset(nil)
	buffers.Put(c.buffer)
	c.buffer = nil
	return c.err
}
