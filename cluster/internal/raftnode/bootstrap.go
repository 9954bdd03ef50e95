package raftnode

import (
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/storage"
)

// Keys under which raft keeps its term and its vote.
const (
	TermKey     = "CurrentTerm"
	voteTermKey = "LastVoteTerm"
)

// isFresh reports whether this node has no log yet, so that a cluster can begin with it.
func isFresh(logs raft.LogStore, stable raft.StableStore, sealed func() (storage.Head, bool), singleNode bool) (bool,
	error) {
	// With sealed segments the node has a history, even if an install has emptied its log.
	if _, ok := sealed(); ok {
		return false, nil // raftlog has checked that log and segments fit
	}

	last, err := logs.LastIndex()
	if err != nil || last > 0 {
		return false, err
	}

	term, err := stable.GetUint64([]byte(TermKey))
	if err != nil {
		return false, err
	}

	voted, err := stable.GetUint64([]byte(voteTermKey))
	if err != nil {
		return false, err
	}

	switch {
	case (term > 1 || voted > 0) && singleNode:
		// One of several nodes may vote before it gets its first entry. A single node cannot, so its log was lost.
		return false, fmt.Errorf("%w: it is empty, although term %d was reached", raftlog.ErrCorrupt, max(term, voted))
	case term == 1 && voted == 0:
		// raft's bootstrap stores term 1 and then the first entry. After a crash in between, raft would take the node for a
		// member of an existing cluster and wait for ever. Nobody has voted in that term, so it can be reset.
		return true, stable.SetUint64([]byte(TermKey), 0)
	}
	return true, nil
}

// selfVoteGuard wraps raft's stable store. It keeps a node that lacks committed entries from electing itself, by
// refusing to store its vote. A new disk replays old configurations, and one of them may have its name as the only
// voter. If there are more voters, the transport refuses to ask them.
type selfVoteGuard struct {
	raft.StableStore
	node *Node
}

func (g selfVoteGuard) SetUint64(key []byte, value uint64) error {
	if n := g.node; string(key) == voteTermKey && n.options.Committed != nil {
		if voters := n.Voters(); len(voters) == 1 && Contains(voters, n.ID()) &&
			n.Raft().LastIndex() < n.options.Committed() {
			n.suspendElections(true)
			return errors.New("this node lacks entries that are known to be committed")
		}
	}
	return g.StableStore.SetUint64(key, value)
}

// suspendElections stops this node from repeating elections until it hears of a leader, or allows them again. Each
// attempt would raise its term, and each higher term costs the other nodes an election.
func (n *Node) suspendElections(suspend bool) {
	const never = 24 * time.Hour
	r := n.Running()
	if c := r.ReloadableConfig(); suspend != (c.ElectionTimeout == never) {
		c.ElectionTimeout = c.HeartbeatTimeout
		if suspend {
			c.ElectionTimeout = never
		}
		_ = r.ReloadConfig(c) // cannot fail: the election timeout is not below the heartbeat timeout
	}
}
