// Package integration tests replication, the archive, the tier and restores with whole nodes. These tests are not in
// the packages that they test, so that go test compiles the broker only once, and links one program for all of them.
package integration

import (
	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
)

func raftOf(r *cluster.Replica) *raft.Raft {
	return (*brokertest.Field[*raftnode.Node](r, "node")).Raft()
}

// digestOf returns the digest of the state machine. Nothing may be applied meanwhile.
func digestOf(r *cluster.Replica) [32]byte {
	return (*brokertest.Field[*state.Machine](r, "fsm", "machine")).Digest()
}

func linksOf(r *cluster.Replica) *peer.Links {
	return *brokertest.Field[*peer.Links](r, "network", "links")
}
