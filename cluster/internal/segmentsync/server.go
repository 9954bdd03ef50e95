package segmentsync

import (
	"errors"
	"hash/crc32"
	"log/slog"
	"net"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/storage"
)

// linkTimeout is how long either end of a link waits while no byte moves.
const linkTimeout = 30 * time.Second

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Server sends sealed segments to other nodes.
type Server struct {
	Pin *Pin // protects the segments that other nodes are copying

	log    *storage.Log
	logger *slog.Logger
}

// NewServer makes a server for the segments of a log.
func NewServer(log *storage.Log, logger *slog.Logger) *Server {
	return &Server{Pin: &Pin{log: log, usedAt: map[string]time.Time{}}, log: log, logger: logger}
}

// Close ends the pin.
func (s *Server) Close() { s.Pin.close() }

// HandleLink is the handler for links with LinkKey.
func (s *Server) HandleLink(c *peer.Conn) {
	c.SetProgressTimeout(linkTimeout)
	s.Handle(c.Node(), c)
}

// Handle answers the requests of a node on a link, in order, until it ends. The caller closes the link.
func (s *Server) Handle(node string, c net.Conn) {
	in := protocol.NewFrameReader(c, protocol.SegmentFrameBytesMax)
	buf := make([]byte, protocol.SegmentPartBytes)
	var out []byte

	// Network errors need no log line here: the other node reports them, and tries again.
	for {
		body, err := in.Next()
		if err != nil {
			return
		}

		id, m, err := protocol.Decode(body)
		ask, ok := m.(*protocol.SegmentRead)
		if err != nil || !ok {
			s.logger.Warn("a link for segments ended: the other node asked for something else; check that all nodes run the "+
				"same release", "error", err)
			return
		}

		out = protocol.AppendFrame(out[:0], s.read(node, ask, buf), id)
		if _, err := c.Write(out); err != nil {
			return
		}
	}
}

// read answers one request with a part of a file, or with an error. The answer points into buf.
func (s *Server) read(node string, ask *protocol.SegmentRead, buf []byte) protocol.Message {
	if ask.Offset > 1<<62 { // the offset must fit into an int64
		return &protocol.Error{Code: protocol.CodeNotFound, Text: "no file is that long"}
	}

	buf = buf[:min(ask.Max, uint64(len(buf)))]
	if ask.Segment == "" && ask.File == storage.ListingFile {
		return listingPart(s.log, ask.Offset, buf)
	}

	// A node that lacks the key or the space asks only for the description, again and again. That must not keep the
	// segments pinned for ever.
	if ask.File != storage.SealedFile {
		s.Pin.use(node)
	}

	n, size, err := s.log.Exporter.ReadFile(ask.Segment, ask.File, int64(ask.Offset), buf)
	switch {
	case errors.Is(err, storage.ErrNoSegment), errors.Is(err, storage.ErrNoFile):
		return &protocol.Error{Code: protocol.CodeNotFound, Text: err.Error()}
	case errors.Is(err, storage.ErrKnownCorrupt): // already reported when it was found
		return &protocol.Error{Code: protocol.CodeCorrupt, Text: err.Error()}
	case errors.Is(err, storage.ErrCorrupt):
		s.logger.Error("a segment that another node wants cannot be read; that node tries other nodes; check this disk",
			"segment", ask.Segment, "error", err)
		return &protocol.Error{Code: protocol.CodeCorrupt, Text: err.Error()}
	case err != nil:
		s.logger.Warn("a segment that another node wants cannot be read now; that node tries again",
			"segment", ask.Segment, "error", err)
		return &protocol.Error{Code: protocol.CodeInternal, Text: "the log of the node that was asked has the reason"}
	}

	return &protocol.SegmentData{Size: uint64(size), Offset: ask.Offset, CRC: crc32.Checksum(buf[:n], castagnoli),
		Data: buf[:n]}
}

// listingPart reads a part of the list of sealed segments. If the list changes between two parts, its checksum does not
// match.
func listingPart(log *storage.Log, offset uint64, buf []byte) protocol.Message {
	listing, ok := log.Exporter.Listing()
	if !ok {
		return &protocol.Error{Code: protocol.CodeNotFound, Text: "nothing is sealed yet"}
	}
	all := listing.Append(nil)
	n := copy(buf, all[min(offset, uint64(len(all))):])
	return &protocol.SegmentData{Size: uint64(len(all)), Offset: offset, CRC: crc32.Checksum(buf[:n], castagnoli),
		Data: buf[:n]}
}
