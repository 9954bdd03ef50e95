package e2e

import (
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	clientadmin "github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// waxwing runs a command as an admin who knows all nodes.
func (n *threeNodes) waxwing(list ...string) (string, int) {
	n.t.Helper()
	admin := n.ClientFiles("admin")
	var servers []string
	for i := range 4 {
		servers = append(servers, n.client(i))
	}

	self, err := os.Executable()
	if err != nil {
		n.t.Fatal(err)
	}

	cmd := exec.CommandContext(n.t.Context(), self, list...)
	cmd.Env = append(os.Environ(), cmdtest.AsProgram+"=1", "WAXWING_CONFIG_DIR="+n.path("config"),
		"WAXWING_SERVER="+strings.Join(servers, ","),
		"WAXWING_CERT="+admin.Cert, "WAXWING_KEY="+admin.Key, "WAXWING_CA="+admin.CA,
		"WAXWING_TIMEOUT=60s")

	var words strings.Builder
	cmd.Stderr = &words
	out, err := cmd.Output()
	if _, ended := errors.AsType[*exec.ExitError](err); err != nil && !ended {
		n.t.Fatal(err)
	}

	n.said.Store(new(words.String()))
	if words.Len() > 0 {
		n.t.Logf("%s: %s", strings.Join(list, " "), words.String())
	}
	return string(out), cmd.ProcessState.ExitCode()
}

func (n *threeNodes) must(list ...string) string {
	n.t.Helper()
	out, code := n.waxwing(list...)
	if code != cmdtest.ExitOK {
		n.t.Fatalf("%v: exit code %d: %s", list, code, out)
	}
	return out
}

// status waits until the members are as expected, which may take an election.
func (n *threeNodes) status(what string, is func(*clientadmin.ClusterInfo) bool) *clientadmin.ClusterInfo {
	n.t.Helper()
	for end := time.Now().Add(2 * time.Minute); time.Now().Before(end); {
		out, code := n.waxwing("cluster", "status", "-o", "json")
		if code != cmdtest.ExitOK {
			continue
		}

		var c clientadmin.ClusterInfo
		if err := json.Unmarshal([]byte(out), &c); err != nil {
			n.t.Fatalf("%v: %s", err, out)
		}
		if is(&c) {
			return &c
		}
	}

	n.t.Fatalf("within two minutes not: %s", what)
	return nil
}

func role(c *clientadmin.ClusterInfo, node string) string {
	for _, m := range c.Members {
		if m.ID == node {
			return string(m.Role)
		}
	}
	return ""
}

// TestJoinAndRemovalLoseNothing lets a fourth node join, kills the leader and removes a node, while a client publishes.
// No acknowledged record is lost, duplicated or reordered.
//
// Catalogue: R-04.
func TestJoinAndRemovalLoseNothing(t *testing.T) {
	suite.Need(t, suite.Full, "R-04")
	t.Parallel()
	s := newThreeNodes(t)
	s.Start(threeNames...)
	j := beginJournal(t, s.dial("orders"), "")
	some := func() { j.some(300) }
	some()

	s.Add("n4", "n1")
	s.Spawn("n4")
	s.must("cluster", "join", "n4@"+s.Address("n4").Peer, "--wait")
	if role(s.status("any status", func(*clientadmin.ClusterInfo) bool { return true }), "n4") == "learner" {
		t.Error("cluster join --wait returned before the node could vote")
	}
	s.Await("n4")
	some()
	c := s.status("n4 votes", func(c *clientadmin.ClusterInfo) bool {
		return role(c, "n4") == "follower" ||
			role(c, "n4") == "leader"
	})
	for _, m := range c.Members {
		if m.Error != "" || m.PID != s.Process(m.ID).PID() || m.Term == 0 || m.Applied == 0 || m.Version != cmdtest.Release ||
			m.DiskFree == 0 || m.ContactMs < 0 {
			t.Errorf("%+v", m)
		}
	}
	if len(c.Members) != 4 {
		t.Errorf("%d members", len(c.Members))
	}

	s.Kill(c.Leader)
	some()
	s.Spawn(c.Leader)
	s.Await(c.Leader)

	s.must("cluster", "transfer-leader", "n4")
	s.status("n4 leads", func(c *clientadmin.ClusterInfo) bool { return c.Leader == "n4" })
	some()
	s.must("cluster", "remove", "n2", "-y")
	if code := exitCodeOf(s.Process("n2").Wait()); code != cmdtest.ExitRemoved {
		t.Errorf("the removed node ended with %d", code)
	}
	some()
	s.Spawn("n2")
	if code := exitCodeOf(s.Process("n2").Wait()); code != cmdtest.ExitRemoved {
		t.Errorf("the removed node, started again, ended with %d", code)
	}
	s.must("cluster", "members")
	c = s.status("n2 is gone", func(c *clientadmin.ClusterInfo) bool { return role(c, "n2") == "" })
	if len(c.Removed) != 1 || c.Removed[0].ID != "n2" {
		t.Errorf("removed: %+v", c.Removed)
	}
	s.must("cluster", "remove", "n4", "-y") // it leads
	if out := s.must("revoke", "ls"); strings.Contains(out, "/broker/n4") {
		t.Errorf("n4 is revoked without --revoke: %s", out)
	}
	some()
	s.must("cluster", "remove", "n4", "-y", "--revoke")
	if out := s.must("revoke", "ls"); !strings.Contains(out, "/broker/n4") {
		t.Errorf("n4 is not revoked: %s", out)
	}

	published := j.end()
	j.verify(s.brokerProcess, published)
	t.Logf("%d records acknowledged", published)
}

func exitCodeOf(err error) int {
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return exit.ExitCode()
	}
	return 0
}

// TestStatusWithoutQuorum: the last node shows what it knows and reports the missing quorum with exit code 7. It
// refuses linearizable reads, which a node with a majority answers.
func TestStatusWithoutQuorum(t *testing.T) {
	suite.Need(t, suite.Full)
	t.Parallel()
	s := newThreeNodes(t)
	s.Start(threeNames...)
	s.must("topic", "create", "orders")
	reads := [][]string{{"topic", "ls"}, {"topic", "show", "orders"}, {"policy", "show"},
		{"sub", "orders", "--stop-at-end"}}
	for _, read := range reads {
		s.must(read...)
	}

	s.Kill("n2")
	s.Kill("n3")
	for _, read := range reads {
		for end := time.Now().Add(2 * time.Minute); ; { // a slow start may use up a command's time limit
			out, code := s.waxwing(append(read, "--timeout", "8s")...)
			if code == cmdtest.ExitNoQuorum {
				break
			}
			if code == cmdtest.ExitOK || time.Now().After(end) {
				t.Fatalf("%v without a quorum: exit code %d: %s", read, code, out)
			}
		}
	}

	for end := time.Now().Add(2 * time.Minute); ; {
		out, code := s.waxwing("cluster", "status", "-o", "json")
		var c clientadmin.ClusterInfo
		if err := json.Unmarshal([]byte(out), &c); err == nil && code == cmdtest.ExitNoQuorum && c.Leader == "" {
			if len(c.Members) != 3 || c.Members[0].Error != "" || c.Members[1].Error == "" || c.Members[2].Error == "" {
				t.Errorf("%s", out)
			}
			break
		}

		if time.Now().After(end) {
			t.Fatalf("exit code %d: %s", code, out)
		}
	}

	for end := time.Now().Add(2 * time.Minute); ; { // at first it may still wait for an election
		out, code := s.waxwing("cluster", "remove", "n2", "-y", "--timeout", "5s")
		if code == cmdtest.ExitNoQuorum {
			break
		}
		if code == cmdtest.ExitOK || time.Now().After(end) {
			t.Fatalf("remove without a quorum: exit code %d: %s", code, out)
		}
	}
}
