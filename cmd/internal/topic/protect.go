package topic

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

func newTopicProtect(a *cli.App) *cobra.Command {
	return &cobra.Command{Use: "protect NAME", Short: "Protect a topic against removal, purging and reduced retention",
		Long: `Protect a topic. A protected topic cannot be removed, purged, given a shorter retention, or
converted to a compacted topic or a queue. Its current retention settings continue to delete
records. Only 'waxwing topic unprotect' removes the protection.`,
		Args: cli.Args(cobra.ExactArgs(1)),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, args []string) error {
			info, err := c.Topics().Alter(ctx, args[0], client.TopicSpec{Protected: true})
			if err != nil {
				return err
			}
			return showTopic(a, &info)
		})}
}

func newTopicUnprotect(a *cli.App) *cobra.Command {
	return &cobra.Command{Use: "unprotect NAME",
		Short: "Remove a topic's protection, allowing removal, purging and reduced retention",
		Args:  cli.Args(cobra.ExactArgs(1)),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, args []string) error {
			info, err := c.Topics().Unprotect(ctx, args[0])
			if err != nil {
				return err
			}
			return showTopic(a, &info)
		})}
}
