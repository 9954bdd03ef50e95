package e2e

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// pods runs processes as a StatefulSet does: all have the same settings, and cluster.join names the first three.
type pods struct{ *threeNodes }

func (p pods) spawn(names ...string) {
	var join []string
	for _, name := range threeNames {
		join = append(join, strings.Replace(p.member(name), "127.0.0.1", "localhost", 1))
	}
	for _, name := range names {
		p.Spawn(name, "WAXWING_CLUSTER_REPLACE_LOST_NODES=true", "WAXWING_CLUSTER_ACCEPT_NEW_NODES=true",
			"WAXWING_CLUSTER_BOOTSTRAP_EXPECT=3", "WAXWING_CLUSTER_JOIN="+strings.Join(join, ","),
			"WAXWING_ADVERTISE_PEER="+strings.Replace(p.Address(name).Peer, "127.0.0.1", "localhost", 1))
	}
}

// probe asks a node's /readyz until it is ready or, if text is set, until it says so.
func (n *threeNodes) probe(name, text string) {
	n.t.Helper()
	for end := time.Now().Add(2 * time.Minute); ; {
		words, err := n.program(name, nil, "healthcheck", "-c", n.path(name+".yaml"), "--page", "/readyz")
		if text == "" && err == nil || text != "" && strings.Contains(words, text) {
			return
		}
		if err == nil || time.Now().After(end) {
			n.t.Fatalf("/readyz of %s: %s, want %q", name, words, text)
		}
	}
}

// voters waits until nodes are ready. Each must then vote already, and the cluster must have so many members.
func (n *threeNodes) voters(want int, names ...string) {
	n.t.Helper()
	n.Await(names...)
	for _, name := range names {
		n.probe(name, "")
		c := n.status("any status", func(*admin.ClusterInfo) bool { return true })
		if r := role(c, name); r != "follower" && r != "leader" {
			n.t.Fatalf("%s is ready as %q", name, r)
		}
	}
	n.status("all members are known", func(c *admin.ClusterInfo) bool { return len(c.Members) == want })
}

func (n *threeNodes) wipe(names ...string) {
	n.t.Helper()
	for _, name := range names {
		n.Kill(name)
		if err := os.RemoveAll(n.path("data-" + name)); err != nil {
			n.t.Fatal(err)
		}
	}
}

func (n *threeNodes) endsRemoved(name string) {
	n.t.Helper()
	if code := exitCodeOf(n.Process(name).Wait()); code != cmdtest.ExitRemoved {
		n.t.Fatalf("%s ended with %d, want %d", name, code, cmdtest.ExitRemoved)
	}
}

// TestPodsHealGrowAndShrink deletes each disk in turn, and goes from 3 to 5 nodes and back twice, while a client
// publishes. Shrinking needs a command, and so does the return of a removed node.
func TestPodsHealGrowAndShrink(t *testing.T) {
	suite.Need(t, suite.Nightly, "R-08")
	t.Parallel()
	s := pods{&threeNodes{newProcesses(t, processtest.Options{Nodes: 3, HTTPS: true})}}
	s.spawn(threeNames...)
	s.voters(3, threeNames...)
	j := beginJournal(t, s.dial("orders"), "")
	for _, name := range threeNames {
		j.some(300)
		s.wipe(name)
		s.spawn(name)
		s.voters(3, name)
	}
	audited := false
	for _, name := range threeNames {
		text, _ := os.ReadFile(s.path("data-" + name + "/audit.log"))
		audited = audited || strings.Contains(string(text), `"request":"cluster.replace_lost_nodes","resource":"n3"`)
	}
	if !audited {
		t.Error("no audit log has the replacement of n3")
	}

	later := []string{"n4", "n5"}
	for _, name := range later {
		s.Add(name, "n1")
	}
	for round := range 2 {
		for _, name := range later {
			if round > 0 {
				s.must("cluster", "join", strings.Replace(s.member(name), "127.0.0.1", "localhost", 1))
			}
		}
		s.spawn(later...)
		s.voters(5, later...)
		s.must("cluster", "transfer-leader", "n4")
		j.some(300)
		for range 2 {
			s.must("cluster", "remove", "--all-but", "n1,n2,n3", "-y")
		}
		for _, name := range later {
			s.endsRemoved(name)
			s.spawn(name)
			s.endsRemoved(name)
		}
		s.voters(3)
		s.wipe(later...)
	}
	j.verify(s.brokerProcess, j.end())
}

// TestReplaceCommand: join fails for a node that has lost its disk, and replace heals it. The old disk exits. If two
// disks are lost, the third node says what to do, even after a restart.
func TestReplaceCommand(t *testing.T) {
	suite.Need(t, suite.Nightly, "R-08")
	t.Parallel()
	s := &threeNodes{newProcesses(t, processtest.Options{Nodes: 3, HTTPS: true})}
	s.Start(threeNames...)
	j := beginJournal(t, s.dial("orders"), "")
	j.some(300)
	s.Kill("n1")
	if err := os.Rename(s.path("data-n1"), s.path("old")); err != nil {
		t.Fatal(err)
	}
	s.Spawn("n1")
	s.status("n1 has lost its disk", func(c *admin.ClusterInfo) bool {
		return c.Leader != "n1" && strings.Contains(c.Members[0].Error, "waxwing cluster replace n1")
	})
	if _, code := s.waxwing("cluster", "join", s.member("n1")); code != cmdtest.ExitFailure {
		t.Errorf("cluster join of a refused node: exit code %d", code)
	}
	s.must("cluster", "replace", "n1", "--wait")
	s.voters(3, "n1")
	j.verify(s.brokerProcess, j.end())

	s.wipe("n1")
	if err := os.Rename(s.path("old"), s.path("data-n1")); err != nil {
		t.Fatal(err)
	}
	s.Spawn("n1")
	s.endsRemoved("n1")

	s.wipe("n1", "n2")
	s.Spawn("n1")
	s.Spawn("n2")
	for end := time.Now().Add(2 * time.Minute); ; {
		out, code := s.waxwing("cluster", "status", "-o", "json", "--server", s.client(2), "--discovery", "off")
		if code == cmdtest.ExitNoQuorum && strings.Contains(out, "waxwing cluster recover") {
			break
		}
		if time.Now().After(end) {
			t.Fatalf("status: exit code %d: %s", code, out)
		}
	}
	s.Kill("n3")
	s.Spawn("n3")
	s.probe("n3", "waxwing cluster recover")
}
