package clients

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/test/harness/golden"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

// Each node has a zone of its own.
const (
	nearNode = "n2" // in the zone of the readers that have a rack
	farNode  = "n1"
)

func zoneOf(node string) string { return "zone-of-" + node }

// replicaSettings make a node send consumers to other nodes.
func replicaSettings(node string) map[string]string {
	return map[string]string{"node.zone": zoneOf(node), "kafka.spread_reads": "true"}
}

// newZonedCluster configures three nodes with replicaSettings, and starts none.
func newZonedCluster(t *testing.T) *processtest.Cluster {
	cluster := processtest.New(t, processtest.Options{Nodes: 3, Kafka: true, HTTPS: true, Binary: processtest.Build(t)})
	for _, id := range cluster.IDs {
		cluster.SetNode(id, replicaSettings(id))
	}

	return cluster
}

// awaitPlaces waits until the consumers with a rack read only in their zone, and the others from all nodes.
func (a *audience) awaitPlaces() {
	a.Helper()
	a.awaitSources(a.withRack, only(nearNode))
	a.awaitSources(a.withoutRack, only(a.cluster.IDs...))
}

// nodeFault hits the victim while a given node leads.
type nodeFault struct {
	fault          fault
	victim, leader string
}

// nodeFaults returns each fault once for the follower in the readers' zone, and once for a leader elsewhere. The
// nightly suite adds each for a leader in their zone, and then random ones, up to 20.
func nodeFaults(t *testing.T, nodes []string) (faults []nodeFault) {
	kinds := []fault{killed, paused, cutOff}
	for _, f := range kinds {
		faults = append(faults, nodeFault{f, nearNode, farNode}, nodeFault{f, farNode, farNode})
	}
	if suite.Current() < suite.Nightly {
		return faults
	}

	for _, f := range kinds {
		faults = append(faults, nodeFault{f, nearNode, nearNode})
	}

	random := rand.New(rand.NewPCG(suite.Seed(t), 0))
	for len(faults) < 20 {
		victim := nodes[random.IntN(len(nodes))]
		leader := nodes[random.IntN(len(nodes))]
		faults = append(faults, nodeFault{kinds[len(faults)%len(kinds)], victim, leader})
	}

	return faults
}

// TestReplicaReadersOutlastFaults requires that Java, librdkafka and franz-go read each record once and in order, that
// they read on during each fault, and that they return to their nodes after it.
func TestReplicaReadersOutlastFaults(t *testing.T) {
	suite.Need(t, suite.Full)
	all := append(libraries(t), java(t))
	n, m := startBehindLinks(t, newZonedCluster(t))

	a := newAudience(t, m)
	a.moveLeader(farNode)
	a.startConsumers(all)
	a.awaitPlaces()

	for _, f := range nodeFaults(t, m.cluster.IDs) {
		a.moveLeader(f.leader)
		t.Logf("%s is %s while %s leads", f.victim, f.fault, f.leader)
		a.whileWriting(func() {
			end := n.harmNode(f.fault, f.victim)
			defer end()
			a.awaitProgress()
		})

		a.awaitPlaces()
	}

	a.checkReads()
}

// TestReplicaReadersOutlastAnUpgrade replaces the nodes of the last release that sent no consumer to a follower, one at
// a time, by nodes that do.
func TestReplicaReadersOutlastAnUpgrade(t *testing.T) {
	suite.Need(t, suite.Full)
	all := append(libraries(t), java(t))
	releases := golden.Releases(t)
	i := slices.IndexFunc(releases, func(r golden.Release) bool { return r.Version == "0.2.0" })
	old := processtest.BuildCommit(t, releases[i].Commit)
	next := processtest.Build(t)
	cluster := processtest.Start(t, processtest.Options{Nodes: 3, Kafka: true, HTTPS: true, Binary: old})

	a := newAudience(t, &matrix{cluster: cluster, native: cluster.Dial(t, cluster.ClientOptions(nativeName, 0))})
	a.moveLeader(farNode)
	a.startConsumers(all)

	// The same node leads before each step. So an old leader has a new follower, and then a new leader an old one.
	for _, id := range []string{"n3", farNode, nearNode} {
		t.Logf("%s is upgraded", id)
		a.whileWriting(func() {
			a.must(cluster.Process(id).Stop(a.ctx))
			a.awaitProgress()

			cluster.SetNode(id, replicaSettings(id))
			cluster.SpawnWith(id, launch.Options{Binary: next})
			cluster.Await(id)
			a.moveLeader(farNode)
		})
	}

	a.awaitPlaces()
	a.checkReads()
}

// TestReplicaReadersLeaveAStandby has every client of the matrix read with kafka.spread_reads. Then one follower
// becomes a standby, which keeps its connections but refuses their fetches.
func TestReplicaReadersLeaveAStandby(t *testing.T) {
	suite.Need(t, suite.Full)
	all := append(libraries(t), fetchedLibraries(t)...)
	cluster := newZonedCluster(t)
	cluster.Start(cluster.IDs...)

	a := newAudience(t, &matrix{cluster: cluster, native: cluster.Dial(t, cluster.ClientOptions(nativeName, 0))})
	a.moveLeader(farNode)
	a.startConsumers(all)
	a.awaitPlaces()

	a.startMembers(all)
	redirected := slices.DeleteFunc(slices.Clone(a.members), func(r *reader) bool { return r.library.staysAtLeader })
	staying := slices.DeleteFunc(slices.Clone(a.members), func(r *reader) bool { return !r.library.staysAtLeader })
	a.awaitSources(staying, single)
	a.awaitSources(redirected, only(cluster.IDs...))
	a.awaitCommits()

	t.Logf("%s becomes a standby", nearNode)
	a.whileWriting(func() {
		poll.Until(t, "a standby", driver.Interval, poll.Timeout, func() error {
			return admin.New(a.native).Cluster().JoinStandby(a.ctx, nearNode, cluster.Address(nearNode).Peer)
		})
	})

	a.awaitSources(a.readers(), without(nearNode))
	a.checkReads()
}
