package cluster_test

import (
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/clustertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestSingleNodeGrows: a single node becomes one of three with the folder that it has, and so does a restored backup.
// The others get its records, continue without it, and reach it again when it is back.
func TestSingleNodeGrows(t *testing.T) {
	suite.Need(t, suite.Full)
	for _, origin := range []string{"single node", "restored backup"} {
		t.Run(origin, func(t *testing.T) {
			inTestCluster(t, func(t *testing.T, f *testCluster) {
				dir := f.dir("n1")
				if origin == "restored backup" {
					dir = f.dir("lost")
				}
				n := clustertest.Start(t, dir)
				p := createTopic(t, n.Replica, "orders")
				(&member{Replica: n.Replica}).fill(t, p, 0, 20)
				if origin == "restored backup" {
					if _, err := saveSnapshot(t.Context(), n.Replica, f.dir("backup")); err != nil {
						t.Fatal(err)
					}
					if _, err := restore(t, f.dir("backup"), f.dir("n1")); err != nil {
						t.Fatal(err)
					}
				}
				if err := n.Stop(); err != nil {
					t.Fatal(err)
				}

				n1 := f.start("n1", f.joiner("n1", "n2"))
				f.ready("n1").fill(t, p, 20, 30)
				for _, id := range f.ids[1:] {
					f.start(id, f.joiner(id, "n1"))
					f.join(n1, id)
				}
				eventually(t, "all vote", func() bool { return n1.voter("n1") && n1.voter("n2") && n1.voter("n3") })
				f.same()
				f.kill("n1")
				f.ready("n2", "n3").fill(t, p, 30, 40)
				f.start("n1", f.joiner("n1", "n2"))
				f.same()
				for _, m := range f.nodes {
					m.holds(t, p, 40)
				}
			})
		})
	}
}
