package golden

import (
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/golden"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// withFirstCluster runs a test on the data directories of three nodes that 0.1.0 has written. file is their golden
// file.
func withFirstCluster(t *testing.T, test func(t *testing.T, dir, file string)) {
	suite.Need(t, suite.Check)
	suite.StartsNode(t)
	synctest.Test(t, func(t *testing.T) {
		file := filepath.Join(golden.Set(t, format.First), "cluster.tar.gz")
		dir := golden.Unpack(t, file)
		for _, id := range threeNodes {
			save(filepath.Join(dir, id), "seal.key", sealKey(id))
		}

		time.Sleep(time.Until(readAt))
		test(t, dir, file)
	})
}

// wantRaised requires exactly version 2 of a node that has just begun to serve. Only an admin may go further.
func wantRaised(t *testing.T, n *brokertest.Node) {
	t.Helper()
	if got := n.Replica.View().ClusterVersion(); got != format.FirstServed {
		t.Errorf("a node serves at cluster version %d, want %d", got, format.FirstServed)
	}
}

func TestFirstVersionIsRaisedWhileANodeIsDown(t *testing.T) {
	withFirstCluster(t, func(t *testing.T, dir, file string) {
		c := brokertest.NewCluster(t, siteOptions(t, dir, len(threeNodes), encrypted))
		c.Start("n1", "n2")
		wantRaised(t, c.Nodes["n1"])
		wantRaised(t, c.Nodes["n2"])

		g := &site{Node: c.AwaitLeader(), t: t, c: c.Native("golden")}
		same(t, file+".txt", g.describe())
		g.takesMore()

		c.Start("n3")
		wantRaised(t, c.Nodes["n3"])
	})
}

// The failover of a standby is such a recovery, too.
func TestFirstVersionIsRaisedAfterARecovery(t *testing.T) {
	withFirstCluster(t, func(t *testing.T, dir, _ string) {
		dir = filepath.Join(dir, "n1")
		save(dir, datadir.LockFile, nil)
		survivor, err := recovery.OpenSurvivor(t.Context(), dir, dataKeys(), func(storage.SegmentStatus) {})
		accept(t, err)
		accept(t, survivor.Recover(t.Context(), recovery.RecoverOptions{SegmentBytes: storage.SegmentBytesMin,
			GuardBytes: storage.GuardMin(storage.SegmentBytesMin)}))
		accept(t, survivor.Close())

		g := start(t, dir, 0, encrypted)
		wantRaised(t, g.Node)
		g.takesMore()
	})
}
