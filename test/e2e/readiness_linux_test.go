package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/test/harness/poll"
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

	const interval, timeout = 100 * time.Millisecond, 5 * time.Minute
	await := func(name, page string) {
		poll.Until(t, page+" of "+name, interval, timeout, func() error {
			words, err := ask(name, page)
			if err != nil {
				return fmt.Errorf("%w: %s", err, words)
			}
			return nil
		})
	}
	await("n1", "/livez")

	// It opens its log before it waits.
	poll.Until(t, "the reason of n1", interval, timeout, func() error {
		words, err := ask("n1", "/readyz")
		if err == nil {
			t.Fatal("a node without a cluster is ready")
		}

		for _, want := range []string{"503", "waits for the others of cluster.join", "clients are not served yet"} {
			if !strings.Contains(words, want) {
				return fmt.Errorf("%q lacks %q", words, want)
			}
		}
		return nil
	})

	s.Spawn("n2")
	s.Spawn("n3")
	s.Await(threeNames...)
	for _, name := range threeNames {
		await(name, "/readyz")
	}
}
