package storage

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

func newStorageErase(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "erase",
		Short: "Erase deleted and expired records from the disks of all nodes now",
		Long: `Compact all compacted topics, rewrite every segment that contains deleted or expired records, and
discard the Raft log up to the current entry. Without this command, records are erased within
storage.erase_within. The command waits for completion; if you interrupt it, the nodes continue.
Requires the 'admin' and 'observe' permissions.

The exit code is 1 if a node does not respond. That node erases the records as soon as it has caught
up.`,
		Args: cli.Args(cobra.NoArgs),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, _ []string) error { return erase(ctx, a, c) }),
	}
}

// erase starts an erasure, and polls the nodes until each has erased up to the request's raft index. It does not wait
// for nodes that do not answer; printErased reports those as a failure.
func erase(ctx context.Context, a *cli.App, c *client.Client) error {
	index, err := admin.New(c).Storage().Erase(ctx)
	if err != nil {
		return err
	}

	progress := a.StartProgress("erasing")
	defer progress.Stop()

	for range tick.Every(ctx, scrubPollInterval) {
		info, err := admin.New(c).Cluster().Status(ctx)
		if err != nil {
			return fmt.Errorf("the nodes are erasing, but their progress is unknown: %w; to wait, repeat the command", err)
		}

		waiting := slices.DeleteFunc(slices.Clone(info.Members), func(m admin.MemberInfo) bool {
			return m.Error != "" || m.Erased >= index
		})
		if len(waiting) == 0 {
			progress.Stop()
			return printErased(a, info.Members)
		}

		// There is only one line of progress, so prefer a node that says why it is stuck.
		m := slices.MaxFunc(waiting, func(x, y admin.MemberInfo) int { return len(x.Stuck) - len(y.Stuck) })
		progress.Setf("node %s is erasing %s", m.ID, m.Stuck)
	}

	return context.Cause(ctx)
}

func printErased(a *cli.App, members []admin.MemberInfo) (err error) {
	type node struct {
		ID     string `json:"id"`
		Erased bool   `json:"erased"`
		Error  string `json:"error"`
	}

	var list []node
	t := &cli.Table{Head: []string{"NODE", "ERASED", "ERROR"}}
	for _, m := range members {
		list = append(list, node{m.ID, m.Error == "", m.Error})
		t.Add(m.ID, m.Error == "", cli.OrDash(m.Error))
		if m.Error != "" {
			err = &cli.ExitError{Code: cli.ExitFailure,
				Err: fmt.Errorf("node %s may still have deleted records; it erases them when it has caught up", m.ID)}
		}
	}

	return cmp.Or(a.Print(list, t), err)
}
