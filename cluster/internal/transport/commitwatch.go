package transport

import (
	"context"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/leader"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/protocol"
)

// The leader sends the commit index at once only to followers on which readers wait for records: each such request
// costs CPU time on both nodes. A follower asks for it by opening a link with CommitLink. The link
// stays open as long as readers wait.

// CommitLink is the key of links by which a follower asks for the commit index at once.
var CommitLink = peer.Key{Group: peer.GroupName, Purpose: protocol.PeerCommit}

const (
	commitLinkIdle  = 10 * time.Second // a link stays open for this long after the last reader
	commitLinkPause = time.Second      // after a failure; until then the commit index comes with raft's delay
)

// CommitWatch keeps a link to the leader open while readers wait on this node.
type CommitWatch struct {
	leader *leader.Source
	link   *peer.Reconnector
	idle   *time.Timer // wakes link when it may be closed

	mu      sync.Mutex
	waiting int       // Guarded by mu. The number of waiting readers.
	last    time.Time // Guarded by mu. When the latest reader came or went.
}

// NewCommitWatch makes a watch that opens links with l.
func NewCommitWatch(l *peer.Links, source *leader.Source) *CommitWatch {
	w := &CommitWatch{leader: source}
	w.link = peer.NewReconnector(peer.ReconnectorOptions{Target: w.target, Dial: l.Dialer(CommitLink),
		Serve: keepOpen, PauseMin: commitLinkPause, PauseMax: commitLinkPause})
	w.idle = time.AfterFunc(commitLinkIdle, w.link.Wake)
	return w
}

// Run keeps the link open until ctx ends.
func (w *CommitWatch) Run(ctx context.Context) { w.leader.Follow(ctx, w.link) }

// keepOpen runs a link that carries only pings.
func keepOpen(ctx context.Context, c *peer.Conn) error {
	return peer.NewLink(c, peer.LinkOptions{FrameBytesMax: 1 << 10}).Run(ctx)
}

// Begin notes that a reader waits, until it calls stop.
func (w *CommitWatch) Begin() (stop func()) {
	w.count(1)
	return sync.OnceFunc(func() { w.count(-1) })
}

func (w *CommitWatch) count(by int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.waiting += by
	if by > 0 && time.Since(w.last) >= commitLinkIdle { // after a more recent reader, the link is still open
		w.link.Wake()
	}
	w.last = time.Now()
	w.idle.Reset(commitLinkIdle)
}

// target returns the leader if there should be a link to it.
func (w *CommitWatch) target() peer.Node {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.waiting == 0 && time.Since(w.last) >= commitLinkIdle {
		return peer.Node{}
	}
	return w.leader.Get().Remote()
}

// HandleCommitLink sends another node the commit index at once, as long as its link lasts.
func (t *Transport) HandleCommitLink(c *peer.Conn) {
	t.commits.listen(c.Node(), 1)
	defer t.commits.listen(c.Node(), -1)
	_ = keepOpen(context.Background(), c) // the other node opens it again
}

// OnCommit is called by the state machine when the commit index may have grown. It does not block.
func (t *Transport) OnCommit() { t.commits.onCommit() }
