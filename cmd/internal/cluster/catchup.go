package cluster

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// statusInterval is how often cluster join --wait asks for the status.
const statusInterval = 500 * time.Millisecond

// awaitVote shows how a new node catches up, until it can vote.
func awaitVote(ctx context.Context, a *cli.App, c *client.Client, node string) error {
	progress := a.StartProgress("waiting for node " + node)
	defer progress.Stop()
	for range tick.Every(ctx, statusInterval) {
		info, err := c.Cluster().Status(ctx)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(info.Removed, func(r protocol.RemovedMember) bool { return r.ID == node }) {
			return fmt.Errorf("node %s was removed in the meantime", node)
		}
		for _, m := range info.Members {
			switch {
			case m.ID != node:
			case m.Voter:
				progress.Infof("node %s can vote", node)
				return nil
			case m.Error != "", m.Stuck != "":
				progress.Setf("waiting for node %s: %s", node, m.Error+m.Stuck)
			case m.ToFetch > 0:
				progress.Setf("node %s has %v of segments left to copy", node, cli.Bytes(m.ToFetchBytes))
			default:
				progress.Setf("node %s is %d entries behind", node, m.Lag)
			}
		}
	}
	return context.Cause(ctx)
}
