// Package clustertest starts complete replicas for tests: real raft, real raft-wal, real Badger.
//
// This package is not part of the stable API, and may change in any release.
package clustertest

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// Patience is the time limit for a write of the raft log, in tests that use a real, busy disk but do not test it.
const Patience = 5 * time.Minute

// Node is a running replica with its storage.
type Node struct {
	Replica *cluster.Replica
	Log     *storage.Log

	stop func() error
}

// Start starts a node on a data folder, waits until it is ready, and stops it when the
// test ends. A fail-stop fails the test.
func Start(t testing.TB, dir string) *Node {
	t.Helper()
	return StartWith(t, dir, 0)
}

// Open starts a node and waits until it is ready.
func Open(ctx context.Context, dir string, fail func(error)) (*Node, error) {
	return OpenWith(ctx, dir, fail, 0)
}

// StartWith is Start with segments of another size.
func StartWith(t testing.TB, dir string, segmentBytes int64) *Node {
	t.Helper()
	suite.StartsNode(t)
	n, err := OpenWith(t.Context(), dir, func(err error) { t.Errorf("fail-stop: %v", err) }, segmentBytes)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Stop(); err != nil {
			t.Errorf("stop node: %v", err)
		}
	})
	return n
}

// OpenWith is Open with segments of another size; 0 = the default.
func OpenWith(ctx context.Context, dir string, fail func(error), segmentBytes int64) (*Node, error) {
	// the default, a tenth of the disk, may be more than is free
	guard := storage.GuardMin(cmp.Or(segmentBytes, storage.SegmentBytesDefault))
	return OpenOptions(ctx, storage.Options{SegmentBytes: segmentBytes, GuardBytes: guard, OnFatal: fail},
		cluster.Options{Dir: dir, SegmentBytes: segmentBytes, StallReject: Patience, StallEnd: Patience, OnFatal: fail})
}

// OpenOptions is Open with options s for the storage and o for the replica. o.Dir is the node's folder. The node ID
// defaults to n1.
func OpenOptions(ctx context.Context, s storage.Options, o cluster.Options) (*Node, error) {
	o.NodeID = cmp.Or(o.NodeID, "n1")
	store, err := cluster.OpenStore(ctx, s, o)
	if err != nil {
		return nil, err
	}
	n := &Node{Replica: store.Replica, Log: store.Log, stop: sync.OnceValue(store.Start())}
	if err := n.Replica.WaitReady(ctx); err != nil {
		return nil, errors.Join(err, n.Stop())
	}
	return n, nil
}

// Stop stops the node cleanly. It may be called more than once.
func (n *Node) Stop() error { return n.stop() }
