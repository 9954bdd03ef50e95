package cluster

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

// newClusterFence returns `waxwing cluster fence`. A fence keeps an old cluster and its replacement from both taking
// writes.
func newClusterFence(a *cli.App) *cobra.Command {
	var gone bool
	var old string
	c := &cobra.Command{
		Use:   "fence",
		Short: "Stop the old cluster from accepting writes after a failover or restore",
		Long: `Declare that this cluster replaces the cluster from which it was recovered or restored. Run the
command against the new cluster after a real failover. Never run it after a rehearsal.

The declaration, called a fence, is signed with your key. The new cluster's nodes and native clients
deliver the fence to the old cluster, which then rejects all records, and all clients except those
with the 'admin' or 'observe' permission. The old cluster accepts the fence only if your certificate
is still valid and has the 'admin' permission there; otherwise, run the command again. 'waxwing
cluster status' shows a warning until the old cluster confirms the fence.

If there are tiered topics, this cluster also takes ownership of the old cluster's objects in the
bucket. The old cluster then stops deleting objects, even if the fence never reaches it.`,
		Args: cli.Args(cobra.NoArgs),
		RunE: func(c *cobra.Command, _ []string) error {
			question := "Stop the old cluster from taking writes, as soon as it can be reached?"
			return a.WithConfirmation(c.Context(), question, func(ctx context.Context, c *client.Client) error {
				request, cancel := a.SlowRequest(ctx)
				defer cancel()

				// Without --old, Fence chooses the direct predecessor and returns its ID.
				var err error
				if old == "" {
					old, err = admin.New(c).Cluster().Fence(request)
				} else {
					err = admin.New(c).Cluster().FenceAncestor(request, old)
				}
				if err == nil && gone {
					err = admin.New(c).Cluster().FenceGone(request, old)
				}
				if err != nil {
					return err
				}

				a.Infof("cluster %s is fenced as soon as a node or a native client of this cluster reaches it", old)
				noteIfTiered(ctx, a, c, "this cluster takes over its tiered records, unless another cluster has done so, or the "+
					"old one was unfenced; 'waxwing cluster status' shows the result, and what you may then delete in the bucket")
				return nil
			})
		},
	}

	c.Flags().BoolVar(&gone, "gone", false,
		"declare the old cluster destroyed, which clears its warning in 'cluster status'")
	c.Flags().StringVar(&old, "old", "",
		"fence the earlier cluster with this `ID`, after several restores without 'cluster fence'")
	return c
}

func newClusterUnfence(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "unfence",
		Short: "Allow a fenced cluster to accept writes again",
		Long: `Return a fenced cluster to service. Stop the new cluster first, because records written to the two
clusters are never merged, and then run the command against the old cluster. The new cluster cannot
fence it again.

As after a recovery, open transactions are aborted and Kafka groups lose their members. Tiered
records may be missing if you deleted this cluster's archive in the meantime.`,
		Args: cli.Args(cobra.NoArgs),
		RunE: func(c *cobra.Command, _ []string) error {
			question := "Let this cluster take writes again, although another one has replaced it?"
			return a.WithConfirmation(c.Context(), question, func(ctx context.Context, c *client.Client) error {
				request, cancel := a.SlowRequest(ctx)
				defer cancel()

				if err := admin.New(c).Cluster().Unfence(request); err != nil {
					return err
				}
				a.Infof("the cluster serves again")
				noteIfTiered(ctx, a, c, "the other cluster may have deleted tiered records; check with: waxwing archive verify")
				return nil
			})
		},
	}
}

// noteIfTiered prints a note if the cluster has records in the bucket, and the caller may know that.
func noteIfTiered(ctx context.Context, a *cli.App, c *client.Client, note string) {
	if info, err := admin.New(c).Cluster().Status(ctx); err == nil && info.Tier() != nil && info.Tier().Bytes > 0 {
		a.Infof("%s", note)
	}
}

// fenceProblems says whether this cluster is fenced, and names each old cluster that has not confirmed its fence.
func fenceProblems(info *admin.ClusterInfo) (problems []string) {
	if info.ReplacedBy != "" {
		problems = append(problems, "this cluster is fenced, and takes no writes: cluster "+info.ReplacedBy+" replaces it")
	}
	for _, old := range info.Unfenced {
		problems = append(problems, "cluster "+old+" has not confirmed its fence; if it is destroyed, run: "+
			"waxwing cluster fence --gone --old "+old)
	}
	return problems
}
