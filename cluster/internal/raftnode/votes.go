package raftnode

import "github.com/hashicorp/raft"

const voteCandidateKey = "LastVoteCand"

// OrderVotes wraps a stable store so that the candidate of a vote is written before its term. raft writes the term
// first. After a crash in between, the previous candidate would have the vote of the new term, whatever its log lacks
// (hashicorp/raft#661). In this order the new candidate has the vote of a term that is over, because raft has already
// stored its new term.
func OrderVotes(s raft.StableStore) raft.StableStore { return &orderedVotes{StableStore: s} }

type orderedVotes struct {
	raft.StableStore
	term uint64 // Owned by raft's main loop. The vote's term, held back until its candidate is stored.
}

func (v *orderedVotes) SetUint64(key []byte, value uint64) error {
	if string(key) == voteTermKey {
		v.term = value
		return nil
	}
	return v.StableStore.SetUint64(key, value)
}

func (v *orderedVotes) Set(key, value []byte) error {
	if err := v.StableStore.Set(key, value); err != nil || string(key) != voteCandidateKey {
		return err
	}
	return v.StableStore.SetUint64([]byte(voteTermKey), v.term)
}
