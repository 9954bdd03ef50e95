package e2e

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// A follower returns on a link that needs minutes for the few entries that it has missed.
func TestStatusWaitsForAReturningFollower(t *testing.T) {
	suite.Need(t, suite.Full)
	t.Parallel()

	n := newThreeNodes(t)
	links := processtest.NewLinks(t, n.Cluster, threeNames...)
	for _, name := range threeNames {
		links.Spawn(name)
	}
	n.Await(threeNames...)

	awaitOK := func() {
		poll.Until(t, "a node to spare", 250*time.Millisecond, poll.Timeout, func() error {
			if out, code := n.waxwing("cluster", "status", "--check", "--ok-to-stop"); code != cmdtest.ExitOK {
				return fmt.Errorf("exit code %d: %s", code, out)
			}
			return nil
		})
	}
	awaitOK()

	leader := slices.Index(threeNames, n.Leader())
	at := (leader + 1) % len(threeNames)
	follower := threeNames[at]
	n.Kill(follower)

	publisher := n.dialOnly("load0", leader)
	body := make([]byte, 1<<19)
	rand.Read(body)
	for range 40 {
		if _, err := publisher.Publish(t.Context(), recordedTopic, client.Record{Body: body}); err != nil {
			t.Fatal(err)
		}
	}

	heal := links.Narrow(follower, 50_000)
	links.Spawn(follower)
	n.status("the follower to hear the leader", func(c *admin.ClusterInfo) bool { return c.Members[at].Leader != "" })
	for _, flag := range []string{"--check", "--ok-to-stop"} {
		out, code := n.waxwing("cluster", "status", flag, "--server", n.client(leader))
		if code != cmdtest.ExitFailure || !strings.Contains(out, "problem: node "+follower) {
			t.Errorf("%s: exit code %d: %s", flag, code, out)
		}
	}

	heal()
	awaitOK()
}
