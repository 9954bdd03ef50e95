package membership

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/transport"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Times between two attempts to begin a cluster: the first, doubled up to the last.
const (
	bootstrapPause    = 250 * time.Millisecond
	bootstrapPauseMax = 5 * time.Second
)

// Bootstrapper begins a cluster. Each node of the join list starts with an empty log and says so on its links
// (JoinList.Bootstrap). When the node with the lowest ID knows that all others are empty, too, and wait for the same
// nodes, it writes the first entry, which makes all of them voters. No other node ever writes a first entry. After a
// crash before that entry it starts again; after that entry the node has a log, and the Bootstrapper does nothing.
//
// If one of the others has a log, nothing begins: a majority may have acknowledged records with it, and this node may
// have lost its disk.
type Bootstrapper struct {
	options Options
	join    *JoinList
	links   *peer.Links
}

// NewBootstrapper makes a bootstrapper.
func NewBootstrapper(o Options, join *JoinList, links *peer.Links) *Bootstrapper {
	return &Bootstrapper{options: o, join: join, links: links}
}

// Run tries to begin a cluster until this node has a log, its own or that of a leader.
func (b *Bootstrapper) Run(ctx context.Context) {
	if b.join.Expect == 0 {
		return
	}
	logged, pause := "", bootstrapPause
	for len(b.options.Node.Servers()) == 0 {
		if err := b.try(ctx); err != nil && ctx.Err() == nil && err.Error() != logged {
			logged = err.Error()
			level := slog.LevelInfo
			if refused, ok := errors.AsType[*peer.RefusedError](err); ok && refused.Code == protocol.CodeNotMember {
				level = slog.LevelWarn // waiting does not help: the text says what to do
			}
			b.options.Logger.Log(ctx, level, "the cluster has not begun here", "waiting_for", err)
		}
		if !tick.Pause(ctx, pause) {
			return
		}
		pause = min(2*pause, bootstrapPauseMax)
	}
}

// try begins the cluster if this node is the one to do it. The error says what is missing.
func (b *Bootstrapper) try(ctx context.Context) error {
	nodes := b.join.sorted()
	errs := make([]error, len(nodes))
	var requests sync.WaitGroup
	for i, n := range nodes {
		if n.ID != b.options.Node.ID() {
			requests.Go(func() { errs[i] = b.checkEmpty(ctx, n) })
		}
	}
	requests.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	if first := nodes[0].ID; first != b.options.Node.ID() {
		return fmt.Errorf("all nodes are here; node %s begins", first)
	}
	err := b.options.Node.Raft().BootstrapCluster(raft.Configuration{Servers: b.join.servers()}).Error()
	if err != nil {
		return fmt.Errorf("begin the cluster: %w", err)
	}
	b.options.Logger.Info("the cluster begins", "nodes", len(nodes))
	return nil
}

// checkEmpty returns nil if a node is empty and waits for the same nodes as this one.
func (b *Bootstrapper) checkEmpty(ctx context.Context, n peer.Node) error {
	c, err := b.links.Dial(ctx, n.ID, n.Address, transport.RaftLink)
	if err != nil {
		return err
	}
	defer c.Close()
	switch c.Hello().Bootstrap {
	case b.join.digest():
		return nil
	case "":
		return fmt.Errorf("node %s has a log: its leader must contact this node", n.ID)
	}
	return fmt.Errorf("node %s waits for other nodes: the join lists differ", n.ID)
}
