package integration

import (
	"context"
	"errors"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/clustertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func isLocked(dir string) bool {
	lock, err := datadir.Lock(dir, "n1")
	if err == nil {
		lock.Close()
	}
	return err != nil
}

// TestLockOutlastsStorage: another process must not open the data folder while segments may still be written.
func TestLockOutlastsStorage(t *testing.T) {
	dir := t.TempDir()
	n := clustertest.Start(t, dir)
	if err := n.Replica.Shutdown(t.Context()); err != nil || !isLocked(dir) {
		t.Errorf("the folder is free after the replica has stopped: %v", err)
	}
	if err := n.Stop(); err != nil || isLocked(dir) {
		t.Errorf("the folder stays locked: %v", err)
	}
}

// TestCancelledOpen: a signal during the start leaves nothing running.
func TestCancelledOpen(t *testing.T) {
	suite.StartsNode(t)
	dir, fail := t.TempDir(), func(err error) { t.Errorf("fail-stop: %v", err) }
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := cluster.OpenStore(ctx, storage.Options{OnFatal: fail},
		cluster.Options{Dir: dir, NodeID: "n1", OnFatal: fail})
	if !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	clustertest.Start(t, dir) // needs the locks of the folder and of the raft log
}

// TestStopWithHungDisk: Shutdown gives up, and keeps the data folder locked.
func TestStopWithHungDisk(t *testing.T) {
	suite.Need(t, suite.Full)
	c := brokertest.NewCluster(t, brokertest.Options{})
	o := c.NodeOptions("n1")
	o.Replica.StallReject = 0 // the default
	n, err := c.Open(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}

	failpoint.Arm("raft.append", failpoint.Hang, 1)
	defer failpoint.Disarm()

	_, _, err = n.Replica.ProposeAndWait(t.Context(), state.Encode(&state.CreateTopic{Name: "a"}))
	if !errors.Is(err, cluster.ErrStalled) {
		t.Fatal(err)
	}

	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if err := n.Shutdown(ended); !errors.Is(err, context.Canceled) || !isLocked(o.DataDir) {
		t.Errorf("locked: %t, error: %v", isLocked(o.DataDir), err)
	}

	failpoint.Disarm()
	err = n.Shutdown(t.Context())
	if isLocked(o.DataDir) {
		t.Errorf("the folder stays locked after the disk has answered: %v", err)
	}
}
