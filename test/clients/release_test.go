package clients_test

import (
	"slices"

	"github.com/waxwing-mq/waxwing/test/harness/golden"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

// oldestBroker is the oldest release that the libraries support.
const oldestBroker = "0.3.0"

// useOldestBroker runs the scenarios that depend on features which earlier releases lack.
func useOldestBroker(s *scene) {
	releases := golden.Releases(s)
	index := slices.IndexFunc(releases, func(r golden.Release) bool { return r.Version == oldestBroker })
	if index < 0 {
		s.Fatalf("testdata/formats/RELEASES does not list %s", oldestBroker)
	}

	s.suite = &suite{binary: processtest.BuildCommit(s, releases[index].Commit), languages: s.languages}
	s.useOwnCluster(1)

	step := func(name string, test func(*scene)) {
		s.run(s.T, name, func(s *scene) {
			s.begin()
			test(s)
		})
	}
	step("bad-records", failOnlyBadRecords)
	step("postponing-handler", postponeJobs)
	step("fetch", settleByHand)
	step("trace", followTrace)
}
