package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// statusInterval is how often cluster join --wait asks for the status.
const statusInterval = 500 * time.Millisecond

// unansweredMax is how many requests for the status in a row may go unanswered. Then the cluster counts as down.
const unansweredMax = 10

// startTimeout is how long cluster replace --wait waits for a node that was just started.
const startTimeout = 30 * time.Second

// explainAfter is how long a wait lasts before it prints what is wrong with the node. Until then it may be starting.
const explainAfter = 10 * time.Second

const waitUsage = "wait, showing progress, until the node becomes a voter or the standby has caught up"

// awaitNode shows the progress of a new node, and returns once it can vote or, as a standby, has caught up. standby
// says that the node is meant to become a standby, so a vote that it still has does not end the wait.
func awaitNode(ctx context.Context, a *cli.App, status func(context.Context) (admin.ClusterInfo, error), node string,
	standby bool) (err error) {
	var info admin.ClusterInfo

	// A missing encryption key would explain a node that never catches up, so warn on every way out.
	defer func() { warnOfKeys(a, info.Members) }()

	progress := a.StartProgress("waiting for node " + node)
	defer progress.Stop()

	var goal uint64
	unanswered := 0
	explainAt := time.Now().Add(explainAfter)
	for range tick.Every(ctx, statusInterval) {
		// Copying the data loads the cluster, and leadership may move, so one slow answer does not end the wait.
		info, err = status(ctx)
		isLate := errors.Is(err, client.ErrTimeout) || errors.Is(err, context.DeadlineExceeded) ||
			errors.Is(err, client.ErrNoQuorum)
		if isLate && unanswered < unansweredMax {
			unanswered++
			progress.Setf("waiting for node %s: %v", node, err)
			continue
		}
		if err != nil {
			return fmt.Errorf("node %s was accepted, but its progress is unknown: %w; see: waxwing cluster status", node, err)
		}

		unanswered = 0
		if slices.ContainsFunc(info.Removed, func(r protocol.RemovedMember) bool { return r.ID == node }) {
			return fmt.Errorf("node %s was removed in the meantime; see: waxwing cluster members", node)
		}

		// The goal of a standby is fixed at the first status. Under load it might never reach a goal that moves.
		if goal == 0 {
			goal = slices.MaxFunc(info.Members,
				func(x, y admin.MemberInfo) int { return cmp.Compare(x.Applied, y.Applied) }).Applied
		}

		for _, m := range info.Members {
			switch {
			case m.ID != node:
			case m.Role == admin.MemberStandby && m.Applied >= goal:
				progress.Infof("the standby %s has caught up", node)
				return nil
			case m.Voter && !standby && m.Error == "" && m.Stuck == "": // A voter that has moved may not be there yet.
				progress.Infof("node %s can vote", node)
				return nil
			case m.Error != "", m.Stuck != "": // the node does not answer, or says why it cannot catch up
				progress.Setf("waiting for node %s: %s", node, m.Error+m.Stuck)

				// The line of progress is too short for most reasons, and a script does not get it at all.
				if time.Now().After(explainAt) {
					progress.Infof("still waiting for node %s: %s", node, cli.Printable(m.Error+m.Stuck))
					explainAt = time.Now().Add(time.Minute)
				}
			case m.ToFetch > 0:
				progress.Setf("node %s has %v of segments left to copy", node, cli.Bytes(m.ToFetchBytes))
			default:
				progress.Setf("node %s is %d entries behind", node, m.Lag)
			}
		}
	}

	return context.Cause(ctx)
}

// replaceNode accepts the empty disk of a member. The leader must see that disk, so with wait it gives the node time
// to open its port.
func replaceNode(ctx context.Context, a *cli.App, c *client.Client, node string, wait bool) error {
	end := time.Now().Add(startTimeout)
	for {
		request, cancel := a.SlowRequest(ctx)
		err := admin.New(c).Cluster().Replace(request, node)
		cancel()
		if !wait || !errors.Is(err, client.ErrConflict) || time.Now().After(end) {
			return err
		}

		// A member that answers still has its disk, which waiting does not change.
		info, _ := admin.New(c).Cluster().Status(ctx)
		if slices.ContainsFunc(info.Members, func(m admin.MemberInfo) bool { return m.ID == node && m.Error == "" }) {
			return err
		}
		if !tick.Pause(ctx, statusInterval) {
			return err
		}
	}
}
