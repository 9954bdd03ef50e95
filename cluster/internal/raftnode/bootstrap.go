package raftnode

import (
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/storage"
)

// Keys under which raft keeps its term and its vote.
const (
	TermKey     = "CurrentTerm"
	voteTermKey = "LastVoteTerm"
)

// isFresh says whether this node has no log yet, so that a cluster can begin with it.
//
// raft's bootstrap first stores term 1 and then the first entry. After a crash in between, raft would take the node for
// a member of an existing cluster and wait forever. isFresh resets such a term; nobody voted in it. If a single node
// has a later term and no log, its log was lost. One of several nodes may have voted before it got its first entry. If
// there are sealed segments, an install has emptied the log.
func isFresh(logs raft.LogStore, stable raft.StableStore, sealed func() (storage.Head, bool), singleNode bool) (bool,
	error) {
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
		return false, fmt.Errorf("%w: it is empty, although term %d was reached", raftlog.ErrCorrupt, max(term, voted))
	case term == 1 && voted == 0:
		return true, stable.SetUint64([]byte(TermKey), 0)
	}
	return true, nil
}
