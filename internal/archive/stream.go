package archive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/waxwing-mq/waxwing/internal/snapshot"
)

// Stream joins a base and its segment objects to the chunks of a backup. It implements snapshot.Source. An object is
// verified to its end before the first chunk of the next one is returned.
//
// The base vouches for its segments with their SHA-256. Their own signers do not count: a segment can outlive a root.
type Stream struct {
	Progress func(bytes uint64) // is called with the bytes of records so far; may be nil

	download func(name string) (*download, error)
	base     string // its name
	head     *snapshot.Head
	segments []Segment
	rest     []snapshot.Chunk // of the base: the description of the last segment, and the checkpoint

	next    int // in segments
	current *download
	chunks  *snapshot.Reader // of current
	bytes   uint64
}

// Open reads and verifies a base, and holds its checkpoint in memory. ctx also ends the stream. Call Close after Next.
func (c *Catalog) Open(ctx context.Context, b Base) (*Stream, error) {
	s := &Stream{download: func(name string) (*download, error) { return c.download(ctx, name, nil) }}
	d, err := c.download(ctx, b.Name(c.Cluster), &c.Trust)
	if err != nil {
		return nil, err
	}
	defer d.Close()
	if b, err = d.object.base(); err != nil {
		return nil, err
	}
	if err = s.readBase(d.content); err == nil &&
		(s.head.Cluster != c.Cluster || s.head.Index != b.Index || len(s.head.Segments) != len(b.Segments) ||
			len(s.rest) < 2) {
		err = fmt.Errorf("%w: its content does not fit its head", ErrCorrupt)
	}
	if err != nil {
		return nil, &ObjectError{d.object.Name, err}
	}
	s.base, s.segments = d.object.Name, b.Segments
	return s, nil
}

func (s *Stream) readBase(content io.Reader) error {
	r, err := snapshot.NewReader(content)
	if err != nil {
		return err
	}
	for s.head = r.Head(); ; {
		c, err := r.Next()
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		s.rest = append(s.rest, snapshot.Chunk{Kind: c.Kind, Payload: bytes.Clone(c.Payload)})
	}
}

// checkpoint yields the chunks of the checkpoint. Use it instead of Next.
func (s *Stream) checkpoint(yield func([]byte, error) bool) {
	for _, c := range s.rest[1:] {
		if !yield(c.Payload, nil) {
			return
		}
	}
}

// Head returns the head of the backup.
func (s *Stream) Head() *snapshot.Head { return s.head }

// Skip leaves out the first n segments, which must not be all. Call it before Next.
func (s *Stream) Skip(n int) {
	for s.next = 0; s.next < n; s.next++ {
		s.bytes += s.head.Segments[s.next].Bytes
	}
}

// Next returns the next chunk, or io.EOF after the last one. After an error the stream is useless.
func (s *Stream) Next() (c snapshot.Chunk, err error) {
	if c, err = s.nextChunk(); err != nil && err != io.EOF {
		err = &ObjectError{s.base, err} // an older base may do without the segment
	}
	return c, err
}

func (s *Stream) nextChunk() (c snapshot.Chunk, err error) {
	for s.next < len(s.segments) {
		segment, first := &s.segments[s.next], s.current == nil
		if first {
			if s.current, err = s.download(segment.Name); err != nil {
				return c, err
			}
			s.chunks, err = snapshot.NewReader(s.current.content)
		}
		if err == nil {
			c, err = s.chunks.Next()
		}
		switch {
		case errors.Is(err, io.EOF) && [32]byte(s.current.object.sum.Sum(nil)) != segment.Sum:
			return c, &ObjectError{segment.Name, fmt.Errorf("%w: its SHA-256 is not the one in the base", ErrCorrupt)}
		case errors.Is(err, io.EOF):
			s.Close()
			s.next, err = s.next+1, nil
		case err != nil:
			return c, &ObjectError{segment.Name, err}
		case c.Kind == snapshot.KindState || first != (c.Kind == snapshot.KindSegment): // would end it unverified
			return c, &ObjectError{segment.Name, fmt.Errorf("%w: it is not one segment", ErrCorrupt)}
		case first && s.next == len(s.segments)-1:
			return s.fromBase() // the same description, but with the checkpoint
		case c.Kind != snapshot.KindIndex:
			if s.bytes += uint64(len(c.Payload)); s.Progress != nil {
				s.Progress(s.bytes)
			}
			return c, nil
		}
	}
	return s.fromBase()
}

func (s *Stream) fromBase() (c snapshot.Chunk, err error) {
	if len(s.rest) == 0 {
		return c, io.EOF
	}
	c, s.rest = s.rest[0], s.rest[1:]
	return c, nil
}

// Close ends the download of the current segment. It can be called more than once.
func (s *Stream) Close() {
	if s.current != nil {
		_ = s.current.Close()
		s.current = nil
	}
}
