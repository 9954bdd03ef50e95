package archive

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/protocol/snapshot"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/bucket"
)

// Stream presents a base and its segment objects as the chunks of one backup. It implements snapshot.Source. An object
// is verified to its end before the first chunk of the next one is returned.
//
// The base authenticates its segments by their SHA-256. Their own signers are not checked, because a segment can
// outlive the root that it was signed under.
type Stream struct {
	Progress func(bytes uint64) // is called with the bytes of records so far; may be nil

	download   func(name string) (*download, error)
	base       string // name of the base object
	head       *snapshot.Head
	segments   []Segment
	baseChunks []snapshot.Chunk         // not yet returned: the last segment's description, then the checkpoint
	lost       map[int][]snapshot.Chunk // placeholder chunks for ignored segments, by position in segments

	next    int // position in segments of the one being read
	current *download
	chunks  *snapshot.Reader // reads current
	bytes   uint64
}

// Open reads and verifies a base, and holds its checkpoint in memory. ctx also applies to the stream's later downloads.
// A caller that uses Next must call Close.
func (c *Catalog) Open(ctx context.Context, b Base) (*Stream, error) {
	// Segments are downloaded without a check of their signers: see Stream.
	s := &Stream{download: func(name string) (*download, error) { return c.download(ctx, name, nil) }}
	d, err := c.download(ctx, b.Name(c.Cluster), &c.Trust)
	if err != nil {
		return nil, err
	}
	defer d.Close()

	// The caller's b comes from a name. Only the head lists the segments.
	if b, err = d.object.base(); err != nil {
		return nil, err
	}

	if err := s.readBase(d.content); err != nil {
		return nil, d.failure(err)
	}

	matchesHead := s.head.Cluster == c.Cluster && s.head.Index == b.Index && len(s.head.Segments) == len(b.Segments)
	hasCheckpoint := len(s.baseChunks) >= 2 // it follows the description of the last segment
	if !matchesHead || !hasCheckpoint {
		return nil, &ObjectError{d.object.Name, fmt.Errorf("%w: its content does not fit its head", ErrCorrupt)}
	}

	s.base = d.object.Name
	s.segments = b.Segments

	// For a segment that the operator ignores, use a copy from another base. Without one, the segment is lost, and the
	// caller must supply a placeholder with Replace.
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
		return ignoreUnusable(err)
	})

	slices.Reverse(copies) // prefer the copy of the newest base
	return cmp.Or(copies...), err
}

// HasLostSegments reports whether any segment is ignored and has no copy. If so, call Describe and Replace before Next.
func (s *Stream) HasLostSegments() bool { return len(s.lost) > 0 }

// Describe calls visit with the description of each segment, which is its first chunk. It does not verify the objects;
// Next does that. A lost segment has a nil description, except for the last segment, which the base describes.
func (s *Stream) Describe(visit func(segment Segment, description []byte, lost bool)) error {
	for i, segment := range s.segments {
		_, lost := s.lost[i]
		var first snapshot.Chunk
		if i == len(s.segments)-1 {
			first = s.baseChunks[0]
		} else if !lost {
			err := s.openSegment(segment)
			if err == nil {
				first, err = s.chunks.Next()
				err = objectError(segment.Name, err)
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
		s.baseChunks = s.baseChunks[1:] // the placeholder has its own description
	}
}

// openSegment opens a segment object.
func (s *Stream) openSegment(segment Segment) (err error) {
	if s.current, err = s.download(segment.Name); errors.Is(err, bucket.ErrNotFound) {
		return &ObjectError{segment.Name, bucket.ErrNotFound}
	} else if err != nil {
		return err
	}
	s.chunks, err = snapshot.NewReader(s.current.content)
	return s.current.failure(err)
}

// readBase reads all chunks of a base into memory.
func (s *Stream) readBase(content io.Reader) error {
	r, err := snapshot.NewReader(content)
	if err != nil {
		return err
	}

	s.head = r.Head()
	for {
		c, err := r.Next()
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		s.baseChunks = append(s.baseChunks, snapshot.Chunk{Kind: c.Kind, Payload: bytes.Clone(c.Payload)})
	}
}

// State returns the state in the base. Call it before Replace and Next.
func (s *Stream) State() (*state.View, error) {
	m, err := s.Machine()
	if err != nil {
		return nil, err
	}
	return m.View(), nil
}

// Machine is like State, but returns a new machine, to which the entries after the base can be applied.
func (s *Stream) Machine() (*state.Machine, error) {
	m, err := state.Restore(apply.Limits{}, func(yield func([]byte, error) bool) {
		for _, c := range s.baseChunks[1:] {
			if !yield(c.Payload, nil) {
				return
			}
		}
	})
	return m, objectError(s.base, err)
}

// Segment yields the chunks of the segment at a position in Head. Use it instead of Next. The chunks may be forged:
// they are verified only once the iteration has reached its end without an error.
func (s *Stream) Segment(i int) iter.Seq2[snapshot.Chunk, error] {
	return func(yield func(snapshot.Chunk, error) bool) {
		defer s.Close()

		if err := s.readSegment(i, yield); err != nil {
			yield(snapshot.Chunk{}, &ObjectError{s.base, err})
		}
	}
}

func (s *Stream) readSegment(i int, yield func(snapshot.Chunk, error) bool) error {
	segment := s.segments[i]
	if _, lost := s.lost[i]; lost {
		return &ObjectError{segment.Name, bucket.ErrNotFound}
	}
	if err := s.openSegment(segment); err != nil {
		return err
	}

	for {
		chunk, err := s.chunks.Next()
		switch {
		case err == io.EOF:
			return objectError(segment.Name, segment.checkSum(s.current.object))
		case err != nil:
			return s.current.failure(err)
		case !yield(chunk, nil):
			return nil
		}
	}
}

// Head returns the head of the backup.
func (s *Stream) Head() *snapshot.Head { return s.head }

// Skip leaves out the first n segments. At least one must remain. Call it before Next.
func (s *Stream) Skip(n int) {
	for s.next = 0; s.next < n; s.next++ {
		s.bytes += s.head.Segments[s.next].Bytes
	}
}

// Next returns the next chunk, or io.EOF after the last one. After an error the stream is useless.
func (s *Stream) Next() (c snapshot.Chunk, err error) {
	if c, err = s.nextChunk(); err != nil && err != io.EOF {
		err = &ObjectError{s.base, err} // name the base, because an older one may not need the segment
	}
	return c, err
}

// nextChunk returns the chunks of each segment in turn, and then the checkpoint from the base. It drops the index
// chunks of segment objects, which a backup does not have.
func (s *Stream) nextChunk() (c snapshot.Chunk, err error) {
	for s.next < len(s.segments) {
		segment := &s.segments[s.next]
		first := s.current == nil

		// A lost segment yields its placeholder. There is none if Replace was not called.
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
			if err := s.openSegment(*segment); err != nil {
				return c, err
			}
		}

		c, err = s.chunks.Next()
		switch {
		case err == io.EOF:
			// Only now can the object be compared with the hash in the base.
			if err := segment.checkSum(s.current.object); err != nil {
				return c, &ObjectError{segment.Name, err}
			}
			s.Close()
			s.next++
		case err != nil:
			return c, s.current.failure(err)
		case c.Kind == snapshot.KindState || first != (c.Kind == snapshot.KindSegment):
			// An object must begin with a description, and have no second one and no state. Either would make the caller take
			// the segment as complete before its hash is verified.
			return c, &ObjectError{segment.Name, fmt.Errorf("%w: it is not one segment", ErrCorrupt)}
		case first && s.next == len(s.segments)-1:
			// In a backup the last segment's description also describes the checkpoint. That part comes from the base.
			c.Payload, err = storage.JoinDescriptions(c.Payload, s.baseChunks[0].Payload)
			if err != nil && !errors.Is(err, storage.ErrNewer) {
				err = fmt.Errorf("%w: %w", ErrCorrupt, err)
			}
			s.baseChunks = s.baseChunks[1:]
			return c, objectError(segment.Name, err)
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
	if len(s.baseChunks) == 0 {
		return c, io.EOF
	}
	c, s.baseChunks = s.baseChunks[0], s.baseChunks[1:]
	return c, nil
}

// Close ends the download of the current segment. It can be called more than once.
func (s *Stream) Close() {
	if s.current != nil {
		_ = s.current.Close()
		s.current = nil
	}
}
