package group

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

func newGroupAlter(a *cli.App) *cobra.Command {
	var spec client.GroupSpec
	c := &cobra.Command{Use: "alter GROUP", Short: "Change settings of a group; they apply to its members at once",
		Args: cli.Args(cobra.ExactArgs(1)), RunE: func(cmd *cobra.Command, list []string) error {
			var which uint8
			for _, s := range spec.Settings() {
				if cmd.Flags().Changed(s.Flag) {
					which |= s.Alter
				}
			}
			if which == 0 {
				return cli.UsageError("group alter: nothing to change; see waxwing group alter --help")
			}
			return a.WithClient(cmd.Context(), func(ctx context.Context, c *client.Client) error {
				info, err := c.Groups().Alter(ctx, list[0], spec, which)
				if err != nil {
					return err
				}
				return showGroup(a, &info)
			})
		}}
	for _, s := range spec.Settings() {
		if s.Alter != 0 {
			c.Flags().Var(setting(s), s.Flag, s.Usage)
		}
	}
	return c
}
