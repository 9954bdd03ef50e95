package clients

import (
	"fmt"
	"os"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/test/harness/golden"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

// release is one version of a client.
type release struct {
	clientReleases
	version string
}

func columnsOf(t *testing.T, list []release) (columns []column) {
	for _, r := range list {
		columns = append(columns, kafkaColumn(r.name+"-"+r.version, r.install(t, r.version), driver.Job{}))
	}
	return columns
}

// javaReleasesAtOnce limits the JVMs, of which each release has two. More would starve each other and the nodes.
const javaReleasesAtOnce = 4

// releaseRounds divides the releases into those that meet a fault together, by the name of the round.
func releaseRounds() map[string][]release {
	rounds := map[string][]release{}
	for _, client := range releases {
		for i, version := range client.versions {
			name := "others"
			switch client.name {
			case "java":
				name = fmt.Sprint("java-", 1+i/javaReleasesAtOnce)
			case "confluent-python":
				name = client.name
			}
			rounds[name] = append(rounds[name], release{client, version})
		}
	}
	return rounds
}

// TestReleasesFollowANewLeader has each release produce and consume with its default settings. The leader stops, and
// stays away until all have gone on.
func TestReleasesFollowANewLeader(t *testing.T) {
	suite.Need(t, suite.Nightly)
	binary := processtest.Build(t)
	o := outage{name: "stop", begin: (*trial).stop, keepsPosition: true}

	for name, round := range releaseRounds() {
		t.Run(name, func(t *testing.T) {
			columns := columnsOf(t, round)
			startWaxwingTrial(t, binary, o).run(o, columns)
		})
	}
}

// TestClientsOutliveAnUpgrade has clients run through the rolling upgrade from the commit that froze cluster version 3,
// through its finalization, and through a stop of the leader. The leader epoch is constant before, and rises after.
func TestClientsOutliveAnUpgrade(t *testing.T) {
	suite.Need(t, suite.Nightly)
	columns := append(kafkaColumns(t),
		kafkaColumn("librdkafka-2.4", confluentPythonRelease(t, "2.4.0"), driver.Job{}),
		kafkaColumn("librdkafka-2.5", confluentPythonRelease(t, "2.5.3"), driver.Job{}),
		kafkaColumn("kafka-python", kafkaPythonRelease(t, "3.0.13"), driver.Job{}),
		kafkaColumn("aiokafka", aiokafka(t), driver.Job{}))

	frozen := golden.Releases(t)
	i := slices.IndexFunc(frozen, func(r golden.Release) bool { return r.Version == "main-5971154b" })
	installed := processtest.BuildCommit(t, frozen[i].Commit)
	next := processtest.Build(t)

	o := outage{name: "upgrade", keepsPosition: true, begin: func(tr *trial) (heal func()) {
		// As with a package, running nodes keep the old program until they restart.
		tr.must(os.Remove(installed))
		tr.must(os.Symlink(next, installed))
		tr.upgrade()

		// A client that needs a rising epoch has stayed with the first leader, so only that node's stop tests it.
		tr.moveLeader(tr.victim)
		return tr.stop()
	}}
	startWaxwingTrial(t, installed, o).run(o, columns)
}

// upgrade restarts the followers and then the leader, and raises the cluster version.
func (tr *trial) upgrade() {
	for _, id := range slices.Backward(tr.fromVictim()) {
		tr.must(tr.cluster.Process(id).Stop(tr.ctx))
		tr.brokers.start(tr, id)
	}

	poll.Until(tr, "the finalization", driver.Interval, poll.Timeout, func() error {
		return admin.New(tr.native).Cluster().FinalizeUpgrade(tr.ctx, 4)
	})
}
