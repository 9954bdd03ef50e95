package cluster

import (
	"context"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

// newClusterFinalize returns `waxwing cluster finalize-upgrade`. It asks for confirmation, because nodes cannot go back
// to the old program afterwards.
func newClusterFinalize(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "finalize-upgrade VERSION",
		Short: "Switch to a new release's data formats after all nodes are upgraded (irreversible)",
		Long: `Raise the cluster version to VERSION. Until the upgrade is finalized, a new release writes the data
formats of the previous release, so that any node can be rolled back. Afterward, all nodes write the
new formats, and the previous release rejects their data directories and new backups. This cannot be
undone, so take a backup first.

The CLUSTER_VERSION column of 'waxwing cluster status --wide' shows the current version and the
version that each node is ready for. The command fails unless every member responds and is ready;
only standbys may be unreachable. The command is idempotent.`,
		Args: cli.Args(cobra.ExactArgs(1)),
		RunE: func(c *cobra.Command, args []string) error {
			version, err := strconv.ParseUint(args[0], 10, 8)
			if err != nil || version == 0 {
				return cli.UsageError("%q is not a cluster version; see CLUSTER_VERSION in: waxwing cluster status --wide",
					args[0])
			}

			question := fmt.Sprintf("Switch to cluster version %d? This cannot be undone.", version)
			return a.WithClient(c.Context(), func(ctx context.Context, c *client.Client) error {
				if version >= uint64(feature.RefusingQueues) {
					warnOfFullQueues(ctx, a, c)
				}
				if err := a.Confirm(question); err != nil {
					return err
				}

				request, cancel := a.SlowRequest(ctx)
				defer cancel()

				if err := admin.New(c).Cluster().FinalizeUpgrade(request, uint8(version)); err != nil {
					return err
				}
				a.Infof("the cluster version is %d", version)
				return nil
			})
		},
	}
}

// warnOfFullQueues names the queues whose publishers may have to wait after the upgrade. A failure is only a warning,
// because the caller needs no permission on topics.
func warnOfFullQueues(ctx context.Context, a *cli.App, c *client.Client) {
	for t, err := range c.Topics().List(ctx, ">") {
		if err != nil {
			a.Warnf("warning: check for full queues: %v", err)
			return
		}

		if t.IsNearlyFull() {
			a.Warnf("warning: queue %s is %d%% full. From cluster version %d, a full queue refuses publishes. Start "+
				"workers, remove unused groups, or raise the limit; see 'waxwing topic show %s'.", t.Name, t.FullPercent,
				feature.RefusingQueues, t.Name)
		}
	}
}

// clusterVersion is the cell of a node in the table of cluster status.
func clusterVersion(m *admin.MemberInfo) any {
	if m.ClusterVersionMax <= m.ClusterVersion {
		return m.ClusterVersion
	}
	return fmt.Sprintf("%d (ready for %d)", m.ClusterVersion, m.ClusterVersionMax)
}
