package transport

import (
	"bufio"
	"fmt"
	"io"
	"sync/atomic"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/protocol"
)

// The kinds of requests, as raft.NetworkTransport numbers them.
const (
	kindAppendEntries = iota
	kindRequestVote
	kindInstallSnapshot
	kindTimeoutNow
	kindRequestPreVote
)

// serverCodec is the receiving end of the wire format of raft.NetworkTransport. A request is one byte for its kind, and
// its struct in msgpack. The content of a snapshot follows its request. An answer is the text of an error, which may be
// empty, and a struct.
//
// raft's own decoder cannot be configured. It enlarges an entry in steps of 256 KiB and copies it each time, so its
// cost grows with the square of the size (docs/internals/raft.md).
type serverCodec struct {
	request requestReader
	in      *bufio.Reader
	out     *bufio.Writer
	decoder *codec.Decoder
	encoder *codec.Encoder
}

// requestReader sets receiving whenever it reads a part of a request that is larger than any heartbeat.
type requestReader struct {
	link      io.Reader
	receiving *atomic.Bool
	bytes     int // read since the request began
}

func (r *requestReader) Read(b []byte) (int, error) {
	n, err := r.link.Read(b)
	r.bytes += n
	if r.bytes > 2*paddingBytes {
		r.receiving.Store(true)
	}
	return n, err
}

func newServerCodec(link io.ReadWriter, receiving *atomic.Bool) *serverCodec {
	// An entry with the largest command is allocated at once. A sender that announces more must send it in such steps.
	handle := new(codec.MsgpackHandle)
	handle.MaxInitLen = protocol.ForwardFrameBytesMax

	// The buffers are small, so that large entries bypass them.
	c := &serverCodec{request: requestReader{link: link, receiving: receiving}, out: bufio.NewWriter(link)}
	c.in = bufio.NewReader(&c.request)
	c.decoder = codec.NewDecoder(c.in, handle)
	c.encoder = codec.NewEncoder(c.out, handle)
	return c
}

// readRequest returns the next request, without a channel for its answer. It returns io.EOF if the link has ended.
func (c *serverCodec) readRequest() (r raft.RPC, _ error) {
	c.request.bytes = 0
	kind, err := c.in.ReadByte()
	if err != nil {
		return r, err
	}

	switch kind {
	case kindAppendEntries:
		r.Command = new(raft.AppendEntriesRequest)
	case kindRequestVote:
		r.Command = new(raft.RequestVoteRequest)
	case kindInstallSnapshot:
		r.Command = new(raft.InstallSnapshotRequest)
	case kindTimeoutNow:
		r.Command = new(raft.TimeoutNowRequest)
	case kindRequestPreVote:
		r.Command = new(raft.RequestPreVoteRequest)
	default:
		return r, fmt.Errorf("unknown kind of request %d", kind)
	}

	if err := c.decoder.Decode(r.Command); err != nil {
		return r, err
	}

	if snapshot, ok := r.Command.(*raft.InstallSnapshotRequest); ok {
		r.Reader = io.LimitReader(c.in, snapshot.Size)
	}
	return r, nil
}

// writeAnswer sends the answer to the last request.
func (c *serverCodec) writeAnswer(answer raft.RPCResponse) error {
	failure := ""
	if answer.Error != nil {
		failure = answer.Error.Error()
	}

	if err := c.encoder.Encode(failure); err != nil {
		return err
	}
	if err := c.encoder.Encode(answer.Response); err != nil {
		return err
	}
	return c.out.Flush()
}
