package e2e

import (
	"net"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestNoMajorityYet starts one node of three. Commands fail with "no quorum" (exit code 7) instead of a timeout. Once
// the others run, the node serves on the same port.
func TestNoMajorityYet(t *testing.T) {
	suite.Need(t, suite.Full, "R-05")
	s := newThreeNodes(t)
	s.Spawn("n1")
	c, err := net.Dial("tcp", s.client(0))
	for end := time.Now().Add(2 * time.Minute); err != nil && time.Now().Before(end); { // the node may not listen yet
		c, err = net.Dial("tcp", s.client(0))
	}

	if err != nil {
		t.Fatal(err)
	}

	c.Close()
	if _, code := s.waxwing("-s", s.client(0), "--timeout", "30s", "topic", "ls"); code != cmdtest.ExitNoQuorum {
		t.Errorf("exit code %d, want %d", code, cmdtest.ExitNoQuorum)
	}

	s.Spawn("n2")
	s.Spawn("n3")
	s.Await(threeNames...)
	s.must("-s", s.client(0), "topic", "ls")
}
