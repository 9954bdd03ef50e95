package cert

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity"
)

func NewTokenCommand(a *cli.App) *cobra.Command {
	var f issueFlags
	var lifetime string
	c := &cobra.Command{
		Use:   "create --identity NAME",
		Short: "Print a token with which one service or node gets its certificate",
		Long: `Print a token with which one service or node gets its certificate: waxwing cert enroll.
The token is a secret, and works once. The command needs the right 'admin', and at least one node
must have the setting issuer.file.`,
		Args: cli.Args(cobra.NoArgs),
		RunE: func(c *cobra.Command, _ []string) error { return createToken(c.Context(), a, &f, lifetime) },
	}
	f.addRole(c)
	c.Flags().StringVar(&f.id, "identity", "", "name, such as orders, or a full SPIFFE ID")
	c.Flags().StringVar(&f.ttl, "ttl", "10m", "how long the token can be used, at most 24h")
	c.Flags().StringVar(&lifetime, "cert-ttl", "30d", "lifetime of the certificate and of each renewal")
	return cli.CommandGroup("token", "Create tokens for enrolment", c)
}

func createToken(ctx context.Context, a *cli.App, f *issueFlags, lifetime string) error {
	if f.id == "" {
		return cli.UsageError("token create: --identity is required, such as orders")
	}
	r, err := f.request("")
	if err != nil {
		return err
	}
	spec := client.TokenSpec{Identity: f.id, Broker: r.Role == identity.RoleBroker, Hosts: slices.Concat(f.dns, f.ips),
		TTL: r.TTL}
	if spec.Lifetime, err = parseLifetime("--cert-ttl", lifetime); err != nil {
		return err
	}
	return a.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
		t, err := c.Certificates().CreateToken(ctx, spec)
		if err != nil {
			return err
		}
		if a.Flags.Output == "json" || a.Flags.Output == "jsonl" {
			return a.PrintJSON(t)
		}
		a.Infof("token for %s, valid until %s; use it with: waxwing cert enroll --server HOST --token TOKEN",
			t.Identity, cli.FormatTime(t.Expires))
		_, err = fmt.Fprintln(a.Stdout, t.Text)
		return err
	})
}
