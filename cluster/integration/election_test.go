package integration

import (
	"testing"
	"testing/synctest"
	"time"

	clientadmin "github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestFormerLeaderIsElectedAfterTheOthersHaveRestarted(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		c := brokertest.StartCluster(t, brokertest.Options{Nodes: 3, Memory: true})
		first, others := leaderOf(c)

		transferTo := func(node string) {
			t.Helper()
			admin := (&historyRun{Cluster: c, t: t}).dial("admin", first)
			if err := clientadmin.New(admin).Cluster().TransferLeader(t.Context(), node); err != nil {
				t.Fatal(err)
			}

			// This is too short for a second election.
			time.Sleep(200 * time.Millisecond)
			if leader, _ := c.Nodes[node].Replica.Leader(); leader != node {
				t.Fatalf("the leader is %q, want %s", leader, node)
			}
		}

		// The first leader still has its idle links to the others, and their restarts break those.
		for i, node := range others {
			transferTo(others[1-i])
			c.Stop(node)
			c.Start(node)
			time.Sleep(time.Second)
		}

		transferTo(first)
	})
}
