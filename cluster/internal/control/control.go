package control

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/logtime"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// LinkKey is the key of links that carry one request.
var LinkKey = peer.Key{Group: peer.GroupName, Purpose: protocol.PeerControl}

const (
	serveTimeout  = 20 * time.Second // how long this node may take to handle a request
	frameBytesMax = 1 << 20

	// StatusTimeout is how long another node has to send its state.
	StatusTimeout = 2 * time.Second
)

// Serve reads the one request of a link, and answers it with the result of handle. If handle returns nil, the request
// is unknown and the link is closed.
func Serve(c *peer.Conn, log *slog.Logger,
	handle func(ctx context.Context, from *protocol.PeerHello, m protocol.Message) protocol.Message) {
	ctx, cancel := context.WithTimeout(context.Background(), serveTimeout)
	defer cancel()

	var link *peer.Link
	var handling sync.WaitGroup
	defer handling.Wait()

	asked := false
	link = peer.NewLink(c, peer.LinkOptions{FrameBytesMax: frameBytesMax,
		OnMessage: func(id uint64, m protocol.Message) error {
			if asked {
				return errors.New("the other node sent a second request")
			}

			asked = true

			// The handler has its own goroutine, so that the link keeps answering pings. m may outlive this callback, because
			// control requests do not point into the read buffer.
			handling.Go(func() {
				if answer := handle(ctx, c.Hello(), m); answer != nil {
					link.Reply(id, answer)
					return
				}
				log.Warn("another node sent an unknown request, so its link was closed; check that all nodes run the same release",
					"peer", c.Node(), "kind", m.Kind().String())
				link.Close()
			})

			return nil
		}})

	if err := link.Run(ctx); errors.Is(err, protocol.ErrMalformed) {
		log.Warn("another node sent a malformed message, so its link was closed; check that all nodes run the same release",
			"peer", c.Node(), "error", err)
	}
}

// ErrSent says that a request reached the other node, and that no answer came.
var ErrSent = errors.New("the link ended before the response")

// Client sends requests to other nodes.
type Client struct {
	Links *peer.Links
	Node  *raftnode.Node
	Clock *logtime.Clock
}

// Request sends a request to a node and returns the answer. After an error that is not ErrSent, the other node has not
// seen the request.
func (c *Client) Request(ctx context.Context, node, address string, m protocol.Message) (protocol.Message, error) {
	conn, err := c.Links.Dial(ctx, node, address, LinkKey)
	if err != nil {
		return nil, err
	}
	return Exchange(ctx, conn, m)
}

// Exchange makes one call and closes the link.
func Exchange(ctx context.Context, c *peer.Conn, m protocol.Message) (protocol.Message, error) {
	link := peer.NewLink(c, peer.LinkOptions{FrameBytesMax: frameBytesMax})
	ended := make(chan error, 1)
	go func() { ended <- link.Run(ctx) }()

	answer, err := link.Call(context.Background(), m) // the link ends with ctx, and that ends the call
	link.Close()
	why := <-ended
	if err != nil {
		return nil, fmt.Errorf("node %s: %w: %w", c.Node(), ErrSent, why)
	}
	return answer, nil
}

// State asks a node for its figures and the members that it knows. The leader sends log time with the request.
func (c *Client) State(ctx context.Context, to raft.ServerAddress) (*protocol.NodeState, error) {
	ctx, cancel := context.WithTimeout(ctx, StatusTimeout)
	defer cancel()

	conn, err := raftnode.Dial(ctx, c.Links, to, LinkKey)
	if err != nil {
		return nil, err
	}

	// The round trip is measured from here, without the time for dialing.
	m := protocol.NodeStatus{}
	sent := time.Now()
	if c.Node.IsLeader() {
		m.TimeMs = c.Clock.NowMs()
	}

	answer, err := Exchange(ctx, conn, &m)
	if err != nil {
		return nil, err
	}

	s, ok := answer.(*protocol.NodeState)
	if !ok {
		return nil, fmt.Errorf("node %s responded with %v", conn.Node(), answer.Kind())
	}

	// The other node read its clock about half a round trip ago.
	s.Figures.AheadMs = s.Figures.ClockMs + time.Since(sent).Milliseconds()/2 - c.Clock.NowMs()
	return s, nil
}

// ErrNotFound is a node's answer that it cannot get an object from its bucket.
var ErrNotFound = errors.New("does not find an object")

// Find returns nil if a node finds objects in its own bucket.
func (c *Client) Find(ctx context.Context, to raft.ServerAddress, names []string) error {
	conn, err := raftnode.Dial(ctx, c.Links, to, LinkKey)
	if err != nil {
		return err
	}

	answer, err := Exchange(ctx, conn, &protocol.TierFind{Names: names})
	switch answer := answer.(type) {
	case nil:
		return err
	case *protocol.OK:
		return nil
	case *protocol.Error:
		return fmt.Errorf("node %s %w: %s", conn.Node(), ErrNotFound, answer.Text)
	default:
		return fmt.Errorf("node %s responded with %v", conn.Node(), answer.Kind())
	}
}

// ClockAheadMs asks a node how far its wall clock is ahead of log time.
func (c *Client) ClockAheadMs(ctx context.Context, to raft.ServerAddress) (int64, error) {
	s, err := c.State(ctx, to)
	if err != nil {
		return 0, err
	}
	return s.Figures.AheadMs, nil
}

// ClockOf asks a node for its wall clock.
func (c *Client) ClockOf(ctx context.Context, node raft.ServerAddress) (time.Time, error) {
	s, err := c.State(ctx, node)
	if err != nil {
		return time.Time{}, err
	}
	return time.UnixMilli(s.Figures.ClockMs), nil
}

// How often, and at which interval, FollowerState asks.
const (
	followerTries = 5
	followerPause = 50 * time.Millisecond
)

// FollowerState is State for a leader that wants to know whether a node follows it. Right after an election the node
// may not have heard of the leader, so it is asked again for a moment.
func (c *Client) FollowerState(ctx context.Context, to raft.ServerAddress) (*protocol.NodeState, error) {
	for try := 1; ; try++ {
		s, err := c.State(ctx, to)
		if err != nil || s.Figures.Leader == c.Node.ID() || try == followerTries || !tick.Pause(ctx, followerPause) {
			return s, err
		}
	}
}
