package readindex

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/protocol"
)

// LinkKey is the key of links over which nodes ask the leader for a read index.
var LinkKey = peer.Key{Group: peer.GroupName, Purpose: protocol.PeerRead}

const (
	answerTimeout = 3 * time.Second // then the link is closed
	frameBytesMax = 16 << 10
)

var errNoAnswer = errors.New("the leader did not respond in time")

// leaderLink is an open link to the leader, or why there is none.
type leaderLink struct {
	to   string
	link *peer.Link
	err  error
}

// linkLoop keeps a link to the leader open while that is another node.
func (f *Finder) linkLoop(ctx context.Context) {
	source := f.options.Node.Leader()
	source.Follow(ctx, peer.NewReconnector(peer.ReconnectorOptions{Dial: f.options.Links.Dialer(LinkKey),
		Target: func() peer.Node { return source.Get().Remote() }, Serve: f.serveLink,
		Failed:   func(to peer.Node, err error) { f.link.Store(&leaderLink{to: to.ID, err: err}) },
		PauseMin: findRetry, PauseMax: 4 * findRetry}))
}

func (f *Finder) serveLink(ctx context.Context, c *peer.Conn) error {
	link := peer.NewLink(c, peer.LinkOptions{FrameBytesMax: frameBytesMax})
	f.link.Store(&leaderLink{to: c.Node(), link: link})
	return link.Run(ctx)
}

// askRemote asks another node for a read index. It gives up when that node no longer leads.
func (f *Finder) askRemote(ctx context.Context, node string) (p Point, err error) {
	l := f.link.Load()
	switch {
	case l == nil || l.to != node:
		return p, fmt.Errorf("there is no link to node %s yet", node)
	case l.err != nil:
		return p, l.err
	}

	ctx, end := context.WithTimeoutCause(ctx, answerTimeout, errNoAnswer)
	defer end()

	answer, err := l.link.Call(ctx, &protocol.ReadIndex{})
	switch a := answer.(type) {
	case *protocol.ReadPoint:
		return Point{a.Applied, a.TimeMs, propose.AuthVersion{Policy: a.PolicyVer, Revocations: a.RevocationVer}}, nil
	case *protocol.Error:
		return p, fmt.Errorf("node %s: %s", node, a.Text)
	}

	// The link is silent or broken. Closing it makes the reconnector open a new one.
	l.link.Close()
	if err != nil {
		return p, fmt.Errorf("node %s: %w", node, err)
	}
	return p, fmt.Errorf("node %s responded with %v", node, answer.Kind())
}

// Handle answers the requests of another node until its link ends.
func (f *Finder) Handle(c *peer.Conn) {
	var link *peer.Link
	link = peer.NewLink(c, peer.LinkOptions{FrameBytesMax: frameBytesMax,
		OnMessage: func(id uint64, m protocol.Message) error {
			if _, ok := m.(*protocol.ReadIndex); !ok {
				return fmt.Errorf("the other node sent %v", m.Kind())
			}
			link.Reply(id, f.answer())
			return nil
		}})

	if err := link.Run(context.Background()); !errors.Is(err, peer.ErrClosed) {
		f.options.Logger.Info("a link for read indexes ended", "peer", c.Node(), "error", err)
	}
}

// answer finds the read index for another node.
func (f *Finder) answer() protocol.Message {
	ctx, cancel := context.WithTimeout(context.Background(), answerTimeout)
	defer cancel()
	p, err := f.confirm.Get(ctx)
	if err != nil {
		return &protocol.Error{Code: protocol.CodeNotLeader, Text: err.Error()}
	}
	return &protocol.ReadPoint{Applied: p.Index, PolicyVer: p.Policy, RevocationVer: p.Revocations, TimeMs: p.TimeMs}
}
