package protocol

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"sync"
)

// FrameTooLargeError says that a peer announced a frame above the limit.
type FrameTooLargeError struct {
	Bytes uint32
	Max   int
}

func (e *FrameTooLargeError) Error() string {
	return fmt.Sprintf("frame of %d bytes announced, the limit is %d", e.Bytes, e.Max)
}

// Sizes of buffers. A reader does not allocate what a frame announces: it takes a larger buffer when the smaller one is
// full.
const (
	idleBytes  = 512       // the only buffer that an idle connection holds
	smallBytes = 64 << 10  // the first buffer for a larger frame
	largeBytes = 512 << 10 // the second; further buffers double in size, and are not pooled
)

// Pools of buffers for frames that are larger than the idle buffer.
var (
	smallBodies = sync.Pool{New: func() any { return new([smallBytes]byte) }}
	largeBodies = sync.Pool{New: func() any { return new([largeBytes]byte) }}
)

// FrameReader splits a stream into frames. It holds 512 bytes while it is idle, and takes more memory only as the bytes
// of a frame arrive. Only one goroutine may use it.
type FrameReader struct {
	in    *bufio.Reader
	max   int
	small *[smallBytes]byte // borrowed from smallBodies, or nil
	large *[largeBytes]byte // borrowed from largeBodies, or nil

	onPartial func(bytes int) // see OnPartial; may be nil
	partial   bool            // onPartial was called for a frame that is not yet whole

	onLarge  func(bytes int) error // see OnLarge; may be nil
	wasLarge bool                  // onLarge was called for the frame that was returned last
}

// NewFrameReader reads frames of at most max bytes from r.
func NewFrameReader(r io.Reader, max int) *FrameReader {
	return &FrameReader{in: bufio.NewReaderSize(r, idleBytes), max: max}
}

// Next returns the body of the next frame, which is valid until the next call. At the end of the stream the error is
// io.EOF between frames and io.ErrUnexpectedEOF within one. After *FrameTooLargeError or an empty frame the reader
// cannot continue.
func (r *FrameReader) Next() ([]byte, error) {
	r.releaseBuffers() // the previous body is no longer needed, and the next read may wait for long
	if err := r.begin(); err != nil {
		return nil, err
	}

	n, err := r.length()
	if err != nil {
		return nil, err
	}
	if uint64(n) > uint64(r.max) {
		return nil, &FrameTooLargeError{n, r.max}
	}
	if n == 0 {
		return nil, fmt.Errorf("%w: empty frame", ErrMalformed)
	}

	r.notePartial(int(n))
	body, err := r.body(int(n))
	if err == io.EOF {
		err = io.ErrUnexpectedEOF // the stream has ended after the frame's length
	}
	if r.partial {
		r.partial = false
		r.onPartial(0)
	}
	return body, err
}

// OnPartial sets a function that is told about frames that arrive in pieces. It gets the size of the frame when the
// frame has begun but is incomplete (4 while the size is unknown), and 0 when it is complete. Use it to set a deadline,
// so that a peer which sends half a frame does not block the reader for ever.
func (r *FrameReader) OnPartial(f func(bytes int)) { r.onPartial = f }

// OnLarge sets a function that can limit the memory for large frames. It is called with the size of a frame of more
// than 64 KiB before that is read, and with 0 when the memory is returned. It may wait; its error ends the reader.
func (r *FrameReader) OnLarge(f func(bytes int) error) { r.onLarge = f }

// begin waits for the first byte of a frame, so that onPartial is not called for a connection that is merely idle.
func (r *FrameReader) begin() error {
	if r.onPartial == nil {
		return nil
	}
	_, err := r.in.Peek(1)
	if err == nil {
		r.notePartial(frameHead)
	}
	return err
}

// notePartial calls onPartial if fewer than n bytes are buffered.
func (r *FrameReader) notePartial(n int) {
	if r.onPartial != nil && r.in.Buffered() < n {
		r.partial = true
		r.onPartial(n)
	}
}

// length reads a frame's length.
func (r *FrameReader) length() (uint32, error) {
	head, err := r.in.Peek(frameHead)
	if err != nil {
		if err == io.EOF && len(head) > 0 {
			err = io.ErrUnexpectedEOF
		}
		return 0, err
	}
	n := binary.BigEndian.Uint32(head)
	_, err = r.in.Discard(frameHead)
	return n, err
}

// body reads n bytes, which are within the limit: into the idle buffer if they fit, else into a borrowed one.
func (r *FrameReader) body(n int) ([]byte, error) {
	head, err := r.in.Peek(min(n, idleBytes)) // nothing is borrowed before the idle buffer is full
	if err != nil {
		return nil, err
	}
	if n <= idleBytes {
		_, err := r.in.Discard(n)
		return head[:n:n], err
	}

	if n > smallBytes && r.onLarge != nil {
		if err := r.onLarge(n); err != nil {
			return nil, err
		}
		r.wasLarge = true
	}

	// Grow only when the buffer is full, so that a peer cannot claim memory just by announcing a large frame.
	r.small = smallBodies.Get().(*[smallBytes]byte)
	body := r.small[:]
	have := 0
	for {
		read, err := io.ReadFull(r.in, body[have:min(n, len(body))])
		have += read
		if err != nil || have == n {
			return body[:have:have], err
		}
		body = r.grow(body, n)
	}
}

// grow moves the contents of a full buffer to a larger one.
func (r *FrameReader) grow(full []byte, n int) []byte {
	var next []byte
	if r.large == nil {
		r.large = largeBodies.Get().(*[largeBytes]byte)
		next = r.large[:]
	} else {
		next = make([]byte, min(n, 2*len(full)))
	}
	copy(next, full)
	return next
}

// Buffered is the number of bytes that were read from the stream but not returned. If it is 0, Next will wait.
func (r *FrameReader) Buffered() int { return r.in.Buffered() }

// releaseBuffers returns the buffers of the last frame to their pools.
func (r *FrameReader) releaseBuffers() {
	if r.small != nil {
		smallBodies.Put(r.small)
		r.small = nil
	}
	if r.large != nil {
		largeBodies.Put(r.large)
		r.large = nil
	}
	if r.wasLarge {
		r.wasLarge = false
		_ = r.onLarge(0)
	}
}

// Release returns borrowed memory before a long wait. The last body is then invalid.
func (r *FrameReader) Release() { r.releaseBuffers() }

// SetMax changes the limit for the following frames.
func (r *FrameReader) SetMax(max int) { r.max = max }
