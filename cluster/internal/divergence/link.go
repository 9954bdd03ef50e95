package divergence

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/protocol"
)

// LinkKey is the key of links over which nodes compare their chains.
var LinkKey = peer.Key{Group: peer.GroupName, Purpose: protocol.PeerChain}

const frameBytesMax = 1 << 10

// voterLinks keeps a link to each voter that is asked.
type voterLinks struct {
	links *peer.Links
	work  sync.WaitGroup

	open map[raft.ServerAddress]*voterLink // Owned by Detector.Run.
}

// voterLink is a link, from its dial to its end.
type voterLink struct {
	link   *peer.Link    // set when dialed is closed; nil = the dial has failed
	dialed chan struct{} // closed when the dial has ended
	ctx    context.Context
	end    context.CancelFunc
}

// ask sends q to all servers at once, and returns the answers that come within answerTimeout, by node. A link stays
// open until ctx ends, or until a later call leaves its server out.
func (v *voterLinks) ask(ctx context.Context, servers []raft.Server, q *protocol.ChainGet) map[string]protocol.ChainAt {
	v.keep(ctx, servers)
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()

	var mu sync.Mutex
	var calls sync.WaitGroup
	answers := map[string]protocol.ChainAt{} // Guarded by mu.
	for _, s := range servers {
		calls.Go(func() {
			if a := v.open[s.Address].call(ctx, q); a != nil {
				mu.Lock()
				defer mu.Unlock()
				answers[string(s.ID)] = *a
			}
		})
	}

	calls.Wait()
	return answers
}

// keep opens the links that are missing, and closes all others.
func (v *voterLinks) keep(ctx context.Context, servers []raft.Server) {
	next := map[raft.ServerAddress]*voterLink{}
	for _, s := range servers {
		l := v.open[s.Address]
		if l == nil || l.ctx.Err() != nil {
			l = &voterLink{dialed: make(chan struct{})}
			l.ctx, l.end = context.WithCancel(ctx)
			v.work.Go(func() { l.run(v.links, s.Address) })
		}
		next[s.Address] = l
	}

	for address, l := range v.open {
		if next[address] != l {
			l.end()
		}
	}
	v.open = next
}

// run dials and serves the link. Nobody needs its errors: raft reports nodes that cannot be reached.
func (l *voterLink) run(links *peer.Links, to raft.ServerAddress) {
	defer l.end()
	c, err := raftnode.Dial(l.ctx, links, to, LinkKey)
	if err == nil {
		l.link = peer.NewLink(c, peer.LinkOptions{FrameBytesMax: frameBytesMax})
	}
	close(l.dialed)
	if err == nil {
		_ = l.link.Run(l.ctx)
	}
}

// call returns nil if there is no answer.
func (l *voterLink) call(ctx context.Context, q *protocol.ChainGet) *protocol.ChainAt {
	select {
	case <-l.dialed:
	case <-ctx.Done():
		return nil
	}
	if l.link == nil {
		return nil
	}
	answer, _ := l.link.Call(ctx, q)
	a, _ := answer.(*protocol.ChainAt)
	return a
}

// Handle answers the questions of another node until its link ends. A difference only raises the alarm here, because
// that node may have no vote, and may end before this one asks it.
func (d *Detector) Handle(c *peer.Conn) {
	var link *peer.Link
	var reported time.Time
	link = peer.NewLink(c, peer.LinkOptions{FrameBytesMax: frameBytesMax, QueueBytesMax: frameBytesMax,
		OnMessage: func(id uint64, m protocol.Message) error {
			q, ok := m.(*protocol.ChainGet)
			if !ok {
				return fmt.Errorf("the other node sent %v", m.Kind())
			}

			a := d.answer(q)
			if a.Index != 0 && a.Index == q.Index && a.Chain != q.Chain && time.Since(reported) > time.Minute {
				reported = time.Now()
				d.report("place", fmt.Sprint("entry ", q.Index), "peer", c.Node())
			}

			link.Reply(id, &a)
			return nil
		}})

	_ = link.Run(context.Background()) // the other node opens it again
}
