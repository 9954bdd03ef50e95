package leadership

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/control"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/internal/transport"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// extendedElection is the timeout of an election that waits for a slow disk.
const extendedElection = time.Minute

// ElectionExtender lets a candidate wait for a vote that a slow disk is storing. That takes six fsyncs. Otherwise, if
// the majority needs such a node, each election ends before its vote arrives, and the next one asks for a new vote.
//
// It only changes raft's timeout, and only while the voter is known to be alive.
type ElectionExtender struct {
	Node      *raftnode.Node
	Transport *transport.Transport
	Control   *control.Client
	Writes    *raftlog.PendingWrites // of this node
	Timeouts  Timeouts
	Logger    *slog.Logger
}

// Run watches the elections of this node until ctx ends.
func (e *ElectionExtender) Run(ctx context.Context) {
	source := e.Node.Leader()
	for l := range source.Changes(ctx) {
		if l.ID == "" {
			leaderless, stop := source.While(ctx, l)
			e.watch(leaderless)
			stop()
		}
	}
}

func (e *ElectionExtender) watch(ctx context.Context) {
	extended := false
	for range tick.Aligned(ctx, e.Timeouts.Election/4) {
		waits := e.waitsForDisk(ctx)
		if waits {
			e.setTimeout(extendedElection) // each time, because an early election may have set another one
		} else if extended {
			e.setTimeout(e.Timeouts.Election)
		}
		extended = waits
	}

	if extended {
		e.setTimeout(e.Timeouts.Election)
	}
}

// waitsForDisk reports whether this node is a candidate, and it or a voter is busy with a vote.
func (e *ElectionExtender) waitsForDisk(ctx context.Context) bool {
	term := e.Node.Raft().CurrentTerm()
	if !e.Node.Campaigns(term) {
		return false
	}
	if e.Writes.Longest() > 0 {
		return true
	}

	// The first answer is enough. The former leader may be silent, and must not use up the election.
	var requests sync.WaitGroup
	defer requests.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	voters := e.Transport.AwaitedVoters(term)
	alive := make(chan bool, len(voters))
	for _, voter := range voters {
		requests.Go(func() {
			_, err := e.Control.State(ctx, voter)
			alive <- err == nil
		})
	}

	for range voters {
		if <-alive {
			return true
		}
	}
	return false
}

// setTimeout changes the timeout of the running election. raft looks at a new one only when the timeout for heartbeats
// falls, so that is raised for a moment.
func (e *ElectionExtender) setTimeout(election time.Duration) {
	setTimeouts(e.Node, e.Logger, e.Timeouts.Election+1, election+1)
	setTimeouts(e.Node, e.Logger, e.Timeouts.Election, election)
}
