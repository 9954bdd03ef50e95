package e2e

import (
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestHealthBeforeReady: a node that waits for its cluster reports that it is alive, not ready, and why. Once the other
// nodes run, it is ready.
func TestHealthBeforeReady(t *testing.T) {
	suite.Need(t, suite.Full, "R-02")
	s := &threeNodes{newProcesses(t, processtest.Options{Nodes: 3, HTTPS: true})}
	ask := func(name, page string) (string, error) {
		return s.program(name, nil, "healthcheck", "-c", s.path(name+".yaml"), "--page", page)
	}
	s.Spawn("n1")

	for lives := false; !lives; {
		_, err := ask("n1", "/livez")
		if lives = err == nil; !lives && t.Context().Err() != nil {
			t.Fatal(err)
		}
	}

	for waits := false; !waits; { // it opens its log before it waits
		words, err := ask("n1", "/readyz")
		if err == nil {
			t.Fatal("a node without a cluster is ready")
		}
		waits = strings.Contains(words, "503") && strings.Contains(words, "waits for the others of cluster.join") &&
			strings.Contains(words, "clients are not served yet")
	}

	s.Spawn("n2")
	s.Spawn("n3")
	s.Await(threeNames...)
	for _, name := range threeNames {
		for {
			words, err := ask(name, "/readyz")
			if err == nil {
				break
			}
			select {
			case <-time.After(100 * time.Millisecond):
			case <-t.Context().Done():
				t.Fatalf("%s: %s", name, words)
			}
		}
	}
}
