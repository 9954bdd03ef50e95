package cert

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

func newCertList(a *cli.App) *cobra.Command {
	return &cobra.Command{Use: "ls", Short: "List the certificates that the brokers have issued or renewed",
		Args: cli.Args(cobra.NoArgs),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, _ []string) error {
			list, err := client.Collect(admin.New(c).Certificates().List(ctx))
			if err != nil {
				return err
			}
			return printIssued(a, list)
		})}
}

func printIssued(a *cli.App, list []admin.Certificate) error {
	slices.SortStableFunc(list, func(a, b admin.Certificate) int { return cmp.Compare(a.Identity, b.Identity) })
	t := &cli.Table{
		Head:     []string{"IDENTITY", "SERIAL", "EXPIRES", "STATUS", "SINCE", "BY"},
		Optional: []string{"SERIAL", "SINCE", "BY"},
	}
	for _, c := range list {
		status := "valid"
		if c.Revoked {
			status = "revoked"
		} else if time.Now().After(c.NotAfter) {
			status = "expired"
		}
		t.Add(c.Identity, c.Serial, cli.FormatTime(c.NotAfter), status, cli.FormatTime(c.Since),
			cmp.Or(c.By, "unverified"))
	}

	return a.Print(append([]admin.Certificate{}, list...), t)
}
