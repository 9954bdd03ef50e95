package bench_test

import (
	"slices"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

// trioWait limits how long brokers may take to acknowledge.
const trioWait = 2 * time.Minute

// threeNodes is a cluster of three broker processes, which can be killed and restarted.
type threeNodes struct {
	*processtest.Cluster
	b      *testing.B
	topics int
}

// startThreeNodes starts three brokers and waits until they serve. It skips the benchmark if less than needMiB are
// free.
func startThreeNodes(b *testing.B, needMiB int64) *threeNodes {
	b.Helper()
	settings := map[string]string{}
	if *election > 0 {
		settings["cluster.election_timeout"] = election.String()
	}
	c := newSite(b, needMiB).prepare(b, 3, settings)
	c.Start(c.IDs...)
	return &threeNodes{Cluster: c, b: b}
}

// leader returns the index of the leader.
func (n *threeNodes) leader() int { return slices.Index(n.IDs, n.Leader()) }
