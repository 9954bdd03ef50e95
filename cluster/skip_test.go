package cluster_test

import (
	"context"
	"path/filepath"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/test/harness/clustertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// startPoisoned opens a node whose log has an entry that cannot be applied, and returns why it ended.
func startPoisoned(t *testing.T, dir string) error {
	t.Helper()
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	n, err := clustertest.Open(ctx, dir, func(err error) { cancel(err) })
	if err == nil {
		<-ctx.Done()
		_ = n.Stop()
	}
	return context.Cause(ctx)
}

// TestSkipEntry: an entry that cannot be applied stops the node at each start, until an operator skips it. Earlier and
// later entries stay. The state lists the skipped entry, even after a start from a sealed segment.
func TestSkipEntry(t *testing.T) {
	suite.StartsNode(t)
	suite.Need(t, suite.Check)
	dir := t.TempDir()
	failed := make(chan error, 1)
	n, err := clustertest.Open(t.Context(), dir, func(err error) { failed <- err })
	if err != nil {
		t.Fatal(err)
	}
	part := createTopic(t, n.Replica, "orders")
	if r, _, err := n.Replica.ProposeAndWait(t.Context(), publish(part, 1, 0, []byte("before"))); err != nil ||
		r.Status != apply.StatusOK {
		t.Fatalf("%+v, %v", r, err)
	}
	index := n.Replica.Status().Last + 1
	cluster.ProposeUnchecked(n.Replica, []byte{1, 200, 0x90}, func(apply.Result, uint64, error) {})
	if err := <-failed; !strings.Contains(err.Error(), "newer waxwing") {
		t.Errorf("the node ended: %v", err)
	}
	_ = n.Stop()
	if err := startPoisoned(t, dir); err == nil || !strings.Contains(err.Error(), "command kind 200") {
		t.Fatalf("the next start ended: %v", err)
	}

	if _, err := recovery.OpenStoppedEntry(dir, nil, index+9); err == nil {
		t.Error("an entry that is not there")
	}
	for again := range 2 {
		e, err := recovery.OpenStoppedEntry(dir, nil, index)
		if err != nil {
			t.Fatal(err)
		}
		if e.Skipped != (again == 1) || e.Node != "n1" || len(e.Contents.Commands) != 1 ||
			!strings.HasPrefix(e.Contents.Commands[0], "command kind 200") {
			t.Errorf("%+v", e)
		}
		if err := e.Skip("operator"); err != nil {
			t.Error(err)
		}
		if err := e.Close(); err != nil {
			t.Error(err)
		}
	}
	for range 2 { // the second start begins with a sealed segment
		n = clustertest.Start(t, dir)
		if list := n.Replica.View().Skipped(); len(list) != 1 || list[0].Index != index {
			t.Errorf("skipped: %v", list)
		}
		p, _ := n.Replica.View().Partition(part)
		if r, _, err := n.Replica.ProposeAndWait(t.Context(),
			publish(part, 1, uint64(p.Next), []byte("behind"))); err != nil || r.Status != apply.StatusOK {
			t.Errorf("publish behind it: %+v, %v", r, err)
		}
		if _, _, err := n.Replica.ProposeAndWait(t.Context(),
			state.Encode(&state.RotateSegment{Segment: n.Replica.View().Segment()})); err != nil {
			t.Error(err)
		}
		if err := n.Log.WaitSealed(t.Context(), n.Replica.View().Segment()-1); err != nil {
			t.Error(err)
		}
		if err := n.Stop(); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := recovery.OpenStoppedEntry(dir, nil, index); err == nil {
		t.Error("an entry that is sealed can be skipped")
	}
	if _, err := recovery.OpenStoppedEntry(filepath.Join(dir, "storage"), nil, index); err == nil {
		t.Error("a folder of no node")
	}
}
