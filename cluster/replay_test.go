package cluster_test

import (
	"errors"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/test/harness/clustertest"
)

// TestPreviewOfAStoppedReplica: a renewal may arrive while the node stops. That is no internal error.
func TestPreviewOfAStoppedReplica(t *testing.T) {
	n := clustertest.Start(t, t.TempDir())
	if err := n.Stop(); err != nil {
		t.Fatal(err)
	}
	_, err := cluster.PreviewRevocations(n.Replica)
	if _, ok := errors.AsType[*cluster.OutcomeError](err); !ok || !errors.Is(err, cluster.ErrShutdown) {
		t.Errorf("got %v, want a rejection because the node stops", err)
	}
}
