package transport

import (
	"context"
	"errors"
	"io"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// Handle serves a link that another node has opened for raft, until it ends.
func (t *Transport) Handle(c *peer.Conn) {
	// Refuse before anything is read from the link, because requests may have any size.
	if !t.trusts(c.Node()) {
		return
	}

	in := t.inboundFrom(c.Node())
	if in == nil {
		return
	}

	t.count(in, 1)
	defer t.count(in, -1)

	stop := context.AfterFunc(t.ctx, func() { c.Close() })
	defer stop()

	err := t.serve(in, newServerCodec(c, &in.receiving))
	if !errors.Is(err, io.EOF) && t.ctx.Err() == nil {
		t.options.Logger.Error(raftlog.LinkFailed, "peer", c.Node(), "error", err)
	}
}

// serve answers the requests of a link one after the other, and returns why it has stopped.
func (t *Transport) serve(in *inbound, link *serverCodec) error {
	for {
		r, err := link.readRequest()
		if err != nil {
			return err
		}

		answers := make(chan raft.RPCResponse, 1)
		r.RespChan = answers
		t.dispatch(in, r)

		select {
		case answer := <-answers:
			padAnswer(r.Command, answer.Response)
			if err := link.writeAnswer(answer); err != nil {
				return err
			}
		case <-t.ctx.Done():
			return raft.ErrTransportShutdown
		}
	}
}

// dispatch passes a request on. A heartbeat never waits behind the other requests of its node.
func (t *Transport) dispatch(in *inbound, r raft.RPC) {
	if isHeartbeat(r.Command) {
		t.onHeartbeat(in, r)
		return
	}

	select {
	case in.requests <- r:
	case <-t.ctx.Done():
	}
}

// count counts the open links of a node.
func (t *Transport) count(in *inbound, by int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	in.open += by
	if by < 0 {
		tick.Wake(t.ended)
	}
}

// Ended gets a signal after an inbound link has ended.
func (t *Transport) Ended() <-chan struct{} { return t.ended }

// Open returns how many links a node has opened to this one.
func (t *Transport) Open(node string) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	if in := t.inbound[node]; in != nil {
		return in.open
	}
	return 0
}

// Consumer returns the channel from which raft takes the requests of all nodes.
func (t *Transport) Consumer() <-chan raft.RPC { return t.consumer }

// inbound receives the requests of one node.
type inbound struct {
	node       string
	requests   chan raft.RPC // of all its links, without the heartbeats
	heartbeats chan raft.RPC // unbuffered, so at most one copy waits, in heartbeatLoop
	receiving  atomic.Bool   // bytes of a large request have arrived since the last heartbeat
	open       int           // Guarded by Transport.mu. Links that are served.
}

// inboundFrom returns the receiver for a node, and creates it at first use. It returns nil if t is closed. Receivers
// last until Close.
func (t *Transport) inboundFrom(node string) *inbound {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.ctx.Err() != nil {
		return nil
	}
	if in := t.inbound[node]; in != nil {
		return in
	}

	in := &inbound{node: node, requests: make(chan raft.RPC), heartbeats: make(chan raft.RPC)}
	t.inbound[node] = in
	t.work.Go(func() { t.receiveLoop(in) })
	t.work.Go(func() { t.heartbeatLoop(in) })
	return in
}

// receiveLoop passes the requests of one node to raft.
func (t *Transport) receiveLoop(in *inbound) {
	for {
		select {
		case r := <-in.requests:
			if t.checkSender(in.node, r) && t.checkRequest(in.node, r) {
				t.deliver(r)
			}
		case <-t.ctx.Done():
			return
		}
	}
}

// deliver passes a request to raft's main loop.
func (t *Transport) deliver(r raft.RPC) {
	select {
	case t.consumer <- r:
	case <-t.ctx.Done():
	}
}

// Answers to requests that raft must not see.
var (
	errForged = errors.New("the request names another node than the certificate of its link")
	errNoVote = errors.New("the sender is not known to have a vote")
)

// checkSender reports whether a request names the node that sent it, and that node is trusted. Otherwise it answers the
// request with an error.
func (t *Transport) checkSender(node string, r raft.RPC) bool {
	switch named, ok := r.Command.(raft.WithRPCHeader); {
	case !ok || string(named.GetRPCHeader().ID) != node:
		r.Respond(nil, errForged)
	case !t.trusts(node):
		r.Respond(nil, errNoVote)
	default:
		return true
	}
	return false
}

func (t *Transport) trusts(node string) bool {
	return t.options.Trusts == nil || t.options.Trusts(node)
}
