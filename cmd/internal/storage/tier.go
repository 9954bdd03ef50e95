package storage

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

// NewTierCommand returns waxwing tier.
func NewTierCommand(a *cli.App) *cobra.Command {
	return cli.CommandGroup("tier", "Manage missing and orphaned objects in tiered storage",
		newTierGiveUp(a), newTierRemove(a))
}

// newTierGiveUp returns `waxwing tier give-up`.
func newTierGiveUp(a *cli.App) *cobra.Command {
	var partition uint32
	var offsets string

	c := &cobra.Command{
		Use:   "give-up TOPIC --offsets FIRST-LAST",
		Short: "Declare unreadable tiered records lost, so that readers can continue past them",
		Long: `Declare tiered records lost, so that readers can continue past them. 'waxwing cluster status' lists
the unreadable ranges. This cannot be undone, so wait instead if the objects may still become
available. Requires the 'admin' permission.

The broker rejects a range that contains a readable record. Records before and after the range are
kept. Subscriptions are notified of the gap, groups count its records as lost, and Kafka consumers
skip its offsets.`,
		Example: "  waxwing tier give-up events --partition 2 --offsets 3000-3999",
		Args:    cli.Args(cobra.ExactArgs(1)),
		RunE: func(c *cobra.Command, args []string) error {
			first, last, err := parseOffsets(offsets)
			if err != nil {
				return err
			}

			what := fmt.Sprintf("the offsets %d-%d of topic %s, partition %d", first, last, args[0], partition)
			return a.WithConfirmation(c.Context(), "Give up "+what+"?", func(ctx context.Context, c *client.Client) error {
				request, cancel := a.SlowRequest(ctx)
				defer cancel()

				if err := admin.New(c).Cluster().GiveUpRecords(request, args[0], partition, first, last); err != nil {
					return err
				}

				a.Infof("gave up %s", what)
				return nil
			})
		},
	}

	c.Flags().Uint32Var(&partition, "partition", 0, "partition `number`")
	c.Flags().StringVar(&offsets, "offsets", "", "offset `range` of the lost records, such as 3000-3999")
	return c
}

func parseOffsets(text string) (first, last int64, _ error) {
	firstText, lastText, _ := strings.Cut(text, "-")
	first, firstErr := strconv.ParseInt(firstText, 10, 64)
	last, lastErr := strconv.ParseInt(lastText, 10, 64)
	if firstErr != nil || lastErr != nil || last < first {
		return 0, 0, cli.UsageError("--offsets %q: give the first and the last offset, such as 3000-3999", text)
	}

	return first, last, nil
}

// newTierRemove returns `waxwing tier rm`.
func newTierRemove(a *cli.App) *cobra.Command {
	var withArchive bool

	c := &cobra.Command{
		Use:   "rm CLUSTER",
		Short: "Delete the objects that a test restore or an abandoned restore left in the bucket",
		Long: `Delete the objects that a test restore or an abandoned restore left in the bucket. CLUSTER is the ID
of the restored cluster, as shown by 'waxwing cluster status'. If the command is interrupted, run it
again. Requires the 'admin' permission.

The broker rejects the request if any of the following is true:
  - Another cluster may need the objects.
  - CLUSTER was restored neither from this cluster nor from one that this cluster has fenced.
  - CLUSTER has written within the last two days, or within archive.keep if that is shorter.`,
		Args: cli.Args(cobra.ExactArgs(1)),
		RunE: func(c *cobra.Command, args []string) error {
			question := "Delete the objects of cluster " + args[0] + " for good?"
			return a.WithConfirmation(c.Context(), question, func(ctx context.Context, c *client.Client) error {
				// A failure may come after some objects were deleted. The user is told of those, too.
				deleted, err := admin.New(c).Cluster().RemoveObjectsOf(ctx, args[0], withArchive)
				if err == nil || deleted > 0 {
					a.Infof("deleted %s", cli.Plural(int(deleted), "object"))
				}

				return err
			})
		},
	}

	c.Flags().BoolVar(&withArchive, "with-archive", false, "also delete its archive, so that it cannot be restored")
	return c
}

func newArchiveResume(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "resume",
		Short: "Resume deleting objects after a copy of this cluster has written to the bucket",
		Long: `A cluster suspends all deletions in its bucket when it finds objects under its own ID that it did
not write. This usually means that someone started a copy of its data directories. Stop the copy
permanently, or give it a different archive.url. Then run this command against the cluster that you
are keeping. Requires the 'admin' permission.

Never run this command against the copy, which would then delete tiered records that the original
cluster needs.

Deletions resume within two minutes, unless the other cluster is still running. The other cluster's
objects are deleted after archive.keep.`,
		Args: cli.Args(cobra.NoArgs),
		RunE: func(c *cobra.Command, _ []string) error {
			question := "Is this the only cluster with its ID that still needs the bucket?"
			return a.WithConfirmation(c.Context(), question, func(ctx context.Context, c *client.Client) error {
				request, cancel := a.SlowRequest(ctx)
				defer cancel()

				if err := admin.New(c).Cluster().ResumeDeletions(request); err != nil {
					return err
				}

				a.Infof("deletions resume within two minutes; if the other cluster still runs, the alert comes back instead")
				return nil
			})
		},
	}
}
