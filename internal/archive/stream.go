package archive

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/bucket"
	"github.com/waxwing-mq/waxwing/internal/snapshot"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/storage"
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
	rest     []snapshot.Chunk         // of the base: the description of the last segment, and the checkpoint
	lost     map[int][]snapshot.Chunk // what takes the place of segments that are ignored, by position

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

	s.base = d.object.Name
	s.segments = b.Segments
	s.lost = map[int][]snapshot.Chunk{}
	for i, segment := range s.segments {
		if !slices.Contains(c.Ignore, segment.Name) {
			continue
		}

		other, err := c.copyOf(ctx, segment)
		if err != nil {
			return nil, err
		} else if other != nil {
			s.segments[i] = *other
		} else {
			s.lost[i] = nil
		}
	}

	return s, nil
}

// copyOf returns another object with the same records, which a leader has uploaded for a later base, or nil.
func (c *Catalog) copyOf(ctx context.Context, segment Segment) (*Segment, error) {
	copies := make([]*Segment, len(c.bases))
	err := c.eachHead(ctx, func(i int, o *Object, err error) error {
		var b Base
		if err == nil {
			b, err = o.base()
		}

		for _, s := range b.Segments {
			if s.ID == segment.ID && !slices.Contains(c.Ignore, s.Name) {
				copies[i] = &s
			}
		}

		if errors.Is(err, ErrRevoked) {
			return nil
		}
		return unlessUseless(err)
	})

	slices.Reverse(copies)
	return cmp.Or(copies...), err
}

// Lacks reports whether segments are ignored, and have no copy. Then call Describe and Replace before Next.
func (s *Stream) Lacks() bool { return len(s.lost) > 0 }

// Describe calls visit for each segment with the payload of its first chunk, which only Next verifies. For a lost
// segment that is nil, unless it is the last one.
func (s *Stream) Describe(visit func(segment Segment, description []byte, lost bool)) error {
	for i, segment := range s.segments {
		_, lost := s.lost[i]
		var first snapshot.Chunk
		if i == len(s.segments)-1 {
			first = s.rest[0]
		} else if !lost {
			err := s.begin(segment)
			if err == nil {
				first, err = s.chunks.Next()
				err = about(segment.Name, err)
			}
			s.Close()
			if err != nil {
				return &ObjectError{s.base, err}
			}
		}

		visit(segment, first.Payload, lost)
	}
	return nil
}

// Replace sets the chunks of the lost segment at a position.
func (s *Stream) Replace(i int, chunks []snapshot.Chunk) {
	s.lost[i] = chunks
	if i == len(s.segments)-1 {
		s.rest = s.rest[1:]
	}
}

// begin opens a segment object.
func (s *Stream) begin(segment Segment) (err error) {
	if s.current, err = s.download(segment.Name); errors.Is(err, bucket.ErrNotFound) {
		return &ObjectError{segment.Name, bucket.ErrNotFound}
	} else if err != nil {
		return err
	}
	s.chunks, err = snapshot.NewReader(s.current.content)
	return about(segment.Name, err)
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

// State returns the state in the base. Call it before Replace and Next.
func (s *Stream) State() (*state.View, error) {
	m, err := state.Restore(state.Limits{}, func(yield func([]byte, error) bool) {
		for _, c := range s.rest[1:] {
			if !yield(c.Payload, nil) {
				return
			}
		}
	})
	if err != nil {
		return nil, &ObjectError{s.base, err}
	}
	return m.View(), nil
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
		segment := &s.segments[s.next]
		first := s.current == nil
		if chunks, lost := s.lost[s.next]; lost {
			if len(chunks) == 0 {
				return c, &ObjectError{segment.Name, bucket.ErrNotFound}
			}
			s.lost[s.next] = chunks[1:]
			if len(chunks) == 1 {
				s.next++
			}
			return chunks[0], nil
		}

		if first {
			if err := s.begin(*segment); err != nil {
				return c, err
			}
		}

		c, err = s.chunks.Next()
		switch {
		case errors.Is(err, io.EOF):
			if err := segment.checkSum(s.current.object); err != nil {
				return c, &ObjectError{segment.Name, err}
			}
			s.Close()
			s.next, err = s.next+1, nil
		case err != nil:
			return c, &ObjectError{segment.Name, err}
		case c.Kind == snapshot.KindState || first != (c.Kind == snapshot.KindSegment): // would end it unverified
			return c, &ObjectError{segment.Name, fmt.Errorf("%w: it is not one segment", ErrCorrupt)}
		case first && s.next == len(s.segments)-1:
			c.Payload, err = storage.JoinDescriptions(c.Payload, s.rest[0].Payload)
			if err != nil && !errors.Is(err, storage.ErrNewer) {
				err = fmt.Errorf("%w: %w", ErrCorrupt, err)
			}
			s.rest = s.rest[1:]
			return c, about(segment.Name, err)
		case c.Kind != snapshot.KindIndex:
			s.bytes += uint64(len(c.Payload))
			if s.Progress != nil {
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
