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
