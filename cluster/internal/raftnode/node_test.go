package raftnode_test

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
)

// TestForgottenFuture: after a shutdown, raft still queues about half of all requests, and never answers them. A
// goroutine that keeps waiting fails the bubble.
func TestForgottenFuture(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		config, store := raft.DefaultConfig(), raft.NewInmemStore()
		config.LocalID, config.LogOutput = "n1", io.Discard
		_, transport := raft.NewInmemTransport("n1")
		r, err := raft.NewRaft(config, &raft.MockFSM{}, store, store, raft.NewInmemSnapshotStore(), transport)
		if err == nil {
			err = r.Shutdown().Error()
		}
		if err != nil {
			t.Fatal(err)
		}

		for range 30 {
			if raftnode.AwaitFor(t.Context(), time.Second, r.VerifyLeader()) == nil {
				t.Error("a stopped node leads")
			}
		}
	})
}

// crashingStore takes a number of writes, and fails at the next.
type crashingStore struct {
	*raft.InmemStore
	left int
}

func (s *crashingStore) write(step func() error) error {
	s.left--
	if s.left < 0 {
		return io.ErrClosedPipe
	}
	return step()
}

func (s *crashingStore) Set(key, value []byte) error {
	return s.write(func() error { return s.InmemStore.Set(key, value) })
}

func (s *crashingStore) SetUint64(key []byte, value uint64) error {
	return s.write(func() error { return s.InmemStore.SetUint64(key, value) })
}

// TestCrashDuringAVote is hashicorp/raft#661: a crash between the two writes of a vote must not give the new term's
// vote to the candidate of an earlier term, whose log nobody has compared.
func TestCrashDuringAVote(t *testing.T) {
	for writes := range 3 {
		disk := &crashingStore{raft.NewInmemStore(), 2 + writes}
		store := raftnode.OrderVotes(disk)
		for term, candidate := range []string{"a", "b"} { // as raft does
			if store.SetUint64([]byte("LastVoteTerm"), uint64(term+1)) == nil {
				_ = store.Set([]byte("LastVoteCand"), []byte(candidate))
			}
		}

		term, _ := disk.GetUint64([]byte("LastVoteTerm"))
		candidate, _ := disk.Get([]byte("LastVoteCand"))
		if term == 2 && string(candidate) != "b" || writes == 2 && term != 2 {
			t.Errorf("after %d writes, %s has the vote of term %d", writes, candidate, term)
		}
	}
}
