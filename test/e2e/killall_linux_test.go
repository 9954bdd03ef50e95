package e2e

import (
	"fmt"
	"sync"
	"testing"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// verifyEach checks each node separately for all acknowledged records.
func (n *threeNodes) verifyEach(j *journal, published int64, nodes ...int) {
	n.t.Helper()
	for _, i := range nodes {
		(&journal{t: n.t, c: n.dialOnly("auditor", i), topic: j.topic}).verify(n.brokerProcess, published)
	}
}

// TestKilledClusterLosesNothing kills and restarts all nodes at once, repeatedly and under load. Every acknowledged
// record is on each of them, once and in order.
//
// Catalogue: C-01.
func TestKilledClusterLosesNothing(t *testing.T) {
	suite.Need(t, suite.Full, "C-01")
	t.Parallel()
	s := newThreeNodes(t)
	s.Start(threeNames...)
	j := beginJournal(t, s.dial("orders"), "")
	kills := suite.Pick(0, 3, 30)

	for range kills {
		j.some(500)
		var killing sync.WaitGroup
		for _, name := range threeNames {
			killing.Go(func() { s.Kill(name) })
		}
		killing.Wait()
		s.Start(threeNames...)
	}

	published := j.end()
	s.verifyEach(j, published, 0, 1, 2)
	t.Logf("%d records acknowledged over %d kills of all nodes", published, kills)
}

// TestMembershipChangesSurviveKills adds and removes nodes under load while others are killed: the new node, the
// leader, or an uninvolved one. In the end all acknowledged records are on each member.
//
// Catalogue: R-04.
func TestMembershipChangesSurviveKills(t *testing.T) {
	suite.Need(t, suite.Full, "R-04")
	t.Parallel()
	s := newThreeNodes(t)
	s.Start(threeNames...)
	j := beginJournal(t, s.dial("orders"), "")
	rounds := suite.Pick(0, 1, 8)

	for round := range rounds {
		name := fmt.Sprint("n", 4+round)
		s.Add(name, threeNames...)
		s.Spawn(name)
		j.some(100)
		s.must("cluster", "join", s.member(name))
		victim := []string{name, s.Leader(), "n2"}[round%3]
		s.Kill(victim)
		j.some(100)
		s.Start(victim)
		if victim != name {
			s.Await(name)
		}

		s.status(name+" votes", func(c *admin.ClusterInfo) bool {
			return role(c, name) == "follower" ||
				role(c, name) == "leader"
		})

		victim = []string{s.Leader(), "n1", "n3"}[round%3]
		if victim == name {
			victim = "n1"
		}

		s.Kill(victim)
		s.must("cluster", "remove", name, "-y")
		if code := exitCodeOf(s.Process(name).Wait()); code != cmdtest.ExitRemoved {
			t.Errorf("%s was removed and ended with %d", name, code)
		}

		s.Start(victim)
		j.some(100)
	}

	published := j.end()
	s.verifyEach(j, published, 0, 1, 2)
	t.Logf("%d records acknowledged over %d joins, removals and twice as many kills", published, rounds)
}
