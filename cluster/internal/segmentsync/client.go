package segmentsync

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"net"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/storage"
)

// client copies segments from another node.
type client struct {
	conn net.Conn
	in   *protocol.FrameReader
	out  []byte

	asked, answered uint64 // IDs of the last request, and of the last answer that was read
	next            part   // the part that the next pending answer carries
}

// part is a place in a file of a segment.
type part struct {
	segment, file string
	offset        int64
}

// windowParts is how many parts are asked for at once: 16 MiB in a round trip. The answers wait in the network, not in
// memory.
const windowParts = 32

// errDamaged says that a part arrived damaged; errMissing that the other node has no such segment.
var (
	errDamaged = errors.New("a segment chunk was corrupted in transit")
	errMissing = errors.New("the other node cannot provide the file")
)

// errRewritten says that a node has replaced the files of a segment, as it does after a change of its encryption key.
var errRewritten = errors.New("the other node has rewritten the segment during the transfer")

// ask requests a window of parts, beginning at from. size is the size of the file; with 0, only one part is requested.
// Answers to earlier requests are discarded first.
func (c *client) ask(from part, size int64) error {
	for c.answered < c.asked {
		if _, err := c.receive(); err != nil {
			return err
		}
	}

	c.out = c.out[:0]
	end := min(max(size, from.offset+1), from.offset+windowParts*protocol.SegmentPartBytes)
	for at := from.offset; at < end; at += protocol.SegmentPartBytes {
		c.asked++
		c.out = protocol.AppendFrame(c.out, &protocol.SegmentRead{Segment: from.segment, File: from.file,
			Offset: uint64(at), Max: protocol.SegmentPartBytes}, c.asked)
	}

	_, err := c.conn.Write(c.out)
	return err
}

// receive returns the frame of the next answer.
func (c *client) receive() ([]byte, error) {
	c.answered++
	return c.in.Next()
}

// read returns the part of a file at offset, and checks its CRC. size is the size of the file, or 0 if it is not known.
// After any error but errDamaged the link cannot be used any more.
func (c *client) read(segment, file string, offset, size int64) (*protocol.SegmentData, error) {
	// When a file is read in order, the part has usually been requested already, with an earlier window.
	if want := (part{segment, file, offset}); c.answered == c.asked || c.next != want {
		if err := c.ask(want, size); err != nil {
			return nil, err
		}
	}

	c.next = part{segment, file, offset + protocol.SegmentPartBytes}
	body, err := c.receive()
	if err != nil {
		return nil, err
	}

	id, m, err := protocol.Decode(body)
	if err != nil {
		return nil, err
	}

	switch m := m.(type) {
	case *protocol.SegmentData:
		if id != c.answered || m.Offset != uint64(offset) {
			return nil, fmt.Errorf("asked for %s, file %s at %d, and got a response to something else", segment, file,
				offset)
		}
		if got := crc32.Checksum(m.Data, castagnoli); got != m.CRC {
			return nil, fmt.Errorf("%w: %s, file %s at %d: CRC-32C is %08x, should be %08x", errDamaged, segment, file,
				offset, got, m.CRC)
		}
		return m, nil
	case *protocol.Error:
		return nil, fmt.Errorf("%w: %s (%v)", errMissing, m.Text, m.Code)
	}

	return nil, fmt.Errorf("asked for a piece of a segment, and got %v", m.Kind())
}

// readTries is how often a part is read that arrives damaged.
const readTries = 4

// readPart is read, repeated if the part arrives damaged.
func (c *client) readPart(segment, file string, offset, size int64) (m *protocol.SegmentData, err error) {
	for range readTries {
		if m, err = c.read(segment, file, offset, size); !errors.Is(err, errDamaged) {
			return m, err
		}
		size = 0 // ask for this part alone
	}
	return nil, err
}

// sealedFile reads the file that describes a segment.
func (c *client) sealedFile(segment string) ([]byte, error) {
	return c.readFile(segment, storage.SealedFile, storage.SealedBytesMax)
}

// listing reads the list of the other node's sealed segments.
func (c *client) listing() (*storage.Listing, error) {
	text, err := c.readFile("", storage.ListingFile, storage.ListingBytesMax)
	if err != nil {
		return nil, err
	}
	return storage.ParseListing(text)
}

// readFile reads a whole file of at most max bytes.
func (c *client) readFile(segment, file string, maxBytes uint64) (text []byte, err error) {
	for {
		m, err := c.readPart(segment, file, int64(len(text)), 0)
		switch {
		case err != nil:
			return nil, err
		case m.Size > maxBytes || uint64(len(text)+len(m.Data)) > m.Size:
			return nil, fmt.Errorf("%w: its file %s has %d bytes", storage.ErrWrongSegment, file, m.Size)
		}

		text = append(text, m.Data...)
		if uint64(len(text)) == m.Size || len(m.Data) == 0 {
			return text, nil
		}
	}
}

// fetch copies a segment, and resumes a partial copy if there is one. The files of a segment can differ between nodes.
// If the partial copy does not fit this node's files, fetch begins again if restart is set, and otherwise returns
// storage.ErrOtherSource.
func (c *client) fetch(ctx context.Context, r *storage.Receiver, want storage.ListedSegment,
	restart bool) (err error) {
	defer func() { err = errors.Join(err, r.Close()) }()

	// The segment's description comes first, because it tells the receiver which files to expect.
	text, err := c.sealedFile(want.Name())
	if err != nil {
		return err
	}
	if err := r.Begin(text, restart); err != nil {
		return err
	}

	err = c.copyFiles(ctx, r, want.Name())
	if errors.Is(err, storage.ErrWrongSegment) {
		if now, readErr := c.sealedFile(want.Name()); readErr == nil && !bytes.Equal(now, text) {
			return errRewritten
		}
	}
	return err
}

// copyFiles copies what the receiver still lacks, and then verifies the segment.
func (c *client) copyFiles(ctx context.Context, r *storage.Receiver, segment string) error {
	for {
		name, offset, size, more := r.Next()
		if !more {
			return r.Finish(ctx)
		}

		m, err := c.readPart(segment, name, offset, size)
		if err != nil {
			return err
		}
		overruns := offset+int64(len(m.Data)) > size
		endsEarly := len(m.Data) == 0 && offset < size
		if m.Size != uint64(size) || overruns || endsEarly {
			return fmt.Errorf("%w: file %s has %d bytes, should have %d", storage.ErrWrongSegment, name, m.Size, size)
		}
		if err := r.Write(ctx, name, offset, m.Data); err != nil {
			return err
		}
	}
}

// LinkKey is the key of links for segments.
var LinkKey = peer.Key{Group: peer.GroupName, Purpose: protocol.PeerSegments}

// Dialer returns a function that opens links to the Server of another node.
func Dialer(links *peer.Links) func(ctx context.Context, to raft.Server) (net.Conn, error) {
	return func(ctx context.Context, to raft.Server) (net.Conn, error) {
		conn, err := raftnode.Dial(ctx, links, to.Address, LinkKey)
		if err != nil {
			return nil, err
		}
		conn.SetProgressTimeout(linkTimeout)
		return conn, nil
	}
}

// sources returns the nodes to copy from: the leader first, then the other members.
func (o *Options) sources(members []raft.Server) []raft.Server {
	members = raftnode.Without(members, o.Node.ID())
	if l := o.Node.Leader().Get().Remote(); l.ID != "" {
		leader := raft.Server{ID: raft.ServerID(l.ID), Address: raftnode.Address(l.ID, l.Address)}
		return append([]raft.Server{leader}, raftnode.Without(members, l.ID)...)
	}
	return members
}

// connect calls do with a link to a node. The link ends with ctx.
func (o *Options) connect(ctx context.Context, to raft.Server, do func(*client) error) error {
	conn, err := o.Dial(ctx, to)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	return do(&client{conn: conn, in: protocol.NewFrameReader(conn, protocol.SegmentFrameBytesMax)})
}
