package cert

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity"
)

// NewTokenCommand returns `waxwing token`.
func NewTokenCommand(a *cli.App) *cobra.Command {
	var f issueFlags
	var lifetime string
	c := &cobra.Command{
		Use:   "create --identity NAME",
		Short: "Create a single-use enrollment token for a service or node",
		Long: `Print an enrollment token, which a service or node exchanges for its certificate with 'waxwing cert
enroll'. The token is a secret and can be used only once. Requires the 'issue' permission for the
identity, and at least one node with issuer.file set.`,
		Args: cli.Args(cobra.NoArgs),
		RunE: func(c *cobra.Command, _ []string) error { return createToken(c.Context(), a, &f, lifetime) },
	}

	f.addRole(c)
	c.Flags().StringVar(&f.id, "identity", "", "name, such as orders, or a full SPIFFE ID")
	c.Flags().StringVar(&f.ttl, "ttl", "10m", "token lifetime, at most 24h")
	c.Flags().StringVar(&lifetime, "cert-ttl", "30d", "lifetime of the certificate and of each renewal")
	return cli.CommandGroup("token", "Create, list and remove enrollment tokens",
		c, newTokenList(a), newTokenRemove(a))
}

func newTokenList(a *cli.App) *cobra.Command {
	return &cobra.Command{Use: "ls", Short: "List usable enrollment tokens and their creators",
		Args: cli.Args(cobra.NoArgs),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, _ []string) error {
			list, err := client.Collect(admin.New(c).Certificates().ListTokens(ctx))
			if err != nil {
				return err
			}

			slices.SortFunc(list, func(a, b admin.PendingToken) int { return a.At.Compare(b.At) })
			t := &cli.Table{
				Head:     []string{"ID", "IDENTITY", "EXPIRES", "BY", "AT"},
				Optional: []string{"EXPIRES", "BY", "AT"},
			}
			for _, token := range list {
				t.Add(token.ID, token.Identity, cli.FormatTime(token.Expires), token.By, cli.FormatTime(token.At))
			}
			return a.Print(append([]admin.PendingToken{}, list...), t)
		})}
}

func newTokenRemove(a *cli.App) *cobra.Command {
	return &cobra.Command{Use: "rm ID|TOKEN", Short: "Invalidate an enrollment token", Args: cli.Args(cobra.ExactArgs(1)),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, args []string) error {
			return admin.New(c).Certificates().RemoveToken(ctx, args[0])
		})}
}

// createToken asks the brokers for an enrolment token and prints it. Here f.ttl limits the token, and lifetime is that
// of the certificate.
func createToken(ctx context.Context, a *cli.App, f *issueFlags, lifetime string) error {
	if f.id == "" {
		return cli.UsageError("token create: --identity is required, such as orders")
	}

	r, err := f.request("")
	if err != nil {
		return err
	}

	spec := admin.TokenSpec{Identity: f.id, Broker: r.Role == identity.RoleBroker, Hosts: slices.Concat(f.dns, f.ips),
		TTL: r.TTL, LastDay: r.LastDay, NoRenew: r.NoRenew}
	if spec.Lifetime, err = parseLifetime("--cert-ttl", lifetime); err != nil {
		return err
	}

	return a.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
		t, err := admin.New(c).Certificates().CreateToken(ctx, spec)
		if err != nil {
			return err
		}
		if a.Flags.Output == "json" || a.Flags.Output == "jsonl" {
			return a.PrintJSON(t)
		}

		// Only the token goes to standard output, so that a script can capture it.
		a.Infof("token %s for %s, valid until %s; use it with: waxwing cert enroll --server HOST --token TOKEN",
			t.ID, t.Identity, cli.FormatTime(t.Expires))
		_, err = fmt.Fprintln(a.Stdout, t.Text)
		return err
	})
}
