package cluster_test

import (
	"slices"
	"testing"
	"time"

	metrics "github.com/hashicorp/go-metrics"
	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const dispatchPause = 10 * time.Millisecond

// pausingSink pauses raft's main loop after it has passed new entries to its senders, as a busy machine may. This
// metric is the only call that raft makes between sending a configuration and adopting it.
type pausingSink struct{ metrics.BlackholeSink }

func (*pausingSink) AddSampleWithLabels(key []string, _ float32, _ []metrics.Label) {
	if slices.Contains(key, "dispatchLog") {
		time.Sleep(dispatchPause)
	}
}

// setRaftMetrics replaces the sink of the whole process, so the test must not run in parallel with others.
func setRaftMetrics(t *testing.T, sink metrics.MetricSink, enabled bool) {
	t.Helper()
	_, err := metrics.NewGlobal(&metrics.Config{FilterDefault: enabled, TimerGranularity: time.Millisecond}, sink)
	if err != nil {
		t.Fatal(err)
	}
}

// TestPromotionAcknowledgedEarly lets a node acknowledge its promotion before the leader counts it as a voter. One
// member is down, so the majority needs that node. The promotion must be committed although no client writes, or the
// next node never gets its vote.
func TestPromotionAcknowledgedEarly(t *testing.T) {
	suite.Need(t, suite.Check)
	setRaftMetrics(t, &pausingSink{}, true)
	defer setRaftMetrics(t, &metrics.BlackholeSink{}, false)

	// The old voters answer after the pause. Otherwise they would commit the promotion under the old configuration.
	delayOldVoters := func(to raft.ServerID, request, answer any) error {
		sent, ok := request.(*raft.AppendEntriesRequest)
		if ok && len(sent.Entries) > 0 && answer != nil && slices.Contains(threeIDs, string(to)) {
			time.Sleep(2 * dispatchPause)
		}
		return nil
	}

	inTestCluster(t, func(t *testing.T, f *testCluster) {
		for _, id := range threeIDs {
			f.start(id, func(p *cluster.PeerOptions) { p.SetIntercept(delayOldVoters) })
		}
		f.settle()
		f.stop("n3")

		// A join causes a new ticket key. Soon after the first key, that entry would be delayed and commit the promotion.
		time.Sleep(15 * time.Second)

		leader := f.ready("n1", "n2")
		f.adopt("n4")
		f.start("n4", f.joiner("n4", string(leader.id)))
		f.join(leader, "n4")
		eventually(t, "n4 votes", f.nodes["n4"].Replica.Votes)

		last := leader.Replica.Raft().LastIndex()
		eventually(t, "the promotion is committed", func() bool { return leader.Replica.Raft().CommitIndex() >= last })
	})
}
