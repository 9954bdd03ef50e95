package cert

import (
	"context"
	"sync"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/renew"
)

func newCertAgent(a *cli.App) *cobra.Command {
	var pki string
	c := &cobra.Command{
		Use:   "agent [FILE...]",
		Short: "Renew certificates and their keys after two thirds of their lifetime, until the command is stopped",
		Long: `Renew certificates and their keys after two thirds of their lifetime, until the command is stopped.
Each renewal works like 'waxwing cert renew'. Running clients and brokers load the new files, and
their connections survive.

If a renewal fails, the command prints the reason and keeps trying.`,
		RunE: func(c *cobra.Command, files []string) error { return runAgent(c.Context(), a, files, pki) },
	}
	c.Flags().StringVar(&pki, "pki", "", "folder of the CA (default: ask the brokers)")
	return c
}

func runAgent(ctx context.Context, a *cli.App, files []string, pki string) error {
	list, err := renewals(a, files, pki, 0)
	if err != nil {
		return err
	}
	turn := make(chan struct{}, 1) // renewals share the output, and may share a folder
	var loops sync.WaitGroup
	for _, r := range list {
		loops.Go(func() {
			renew.Run(ctx, r.files.Cert, func(ctx context.Context) error {
				turn <- struct{}{}
				defer func() { <-turn }()
				return r.run(ctx, a)
			}, func(err error) { a.Infof("%s was not renewed: %v", r.files.Cert, err) })
		})
	}
	loops.Wait()
	return nil
}
