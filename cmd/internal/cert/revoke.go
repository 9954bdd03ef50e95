package cert

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

func NewRevokeCommand(a *cli.App) *cobra.Command {
	return cli.CommandGroup("revoke", "Revoke identities, keys and certificates immediately", newRevokeAdd(a),
		newRevokeList(a), newRevokeRemove(a))
}

// revokeFlags name the entry of the revocation list.
type revokeFlags struct{ entry client.Revocation }

func (f *revokeFlags) add(c *cobra.Command) {
	p := c.Flags()
	p.StringVar(&f.entry.Identity, "identity", "", "identity, such as spiffe://example.org/client/orders")
	p.StringVar(&f.entry.SPKI, "spki", "", "SHA-256 of a public key in hexadecimal, from 'waxwing cert inspect'")
	p.StringVar(&f.entry.Serial, "serial", "", "serial number of a certificate in hexadecimal; requires --issuer")
	p.StringVar(&f.entry.Issuer, "issuer", "", "name of the certificate's issuer, from 'waxwing cert inspect'")
}

// revocation returns the entry that the flags name. They must name exactly one.
func (f *revokeFlags) revocation() (client.Revocation, error) {
	if _, _, err := f.entry.Target(); err != nil {
		return f.entry, cli.UsageError("revoke: set exactly one of --identity, --spki, or --serial with --issuer")
	}
	return f.entry, nil
}

func newRevokeAdd(a *cli.App) *cobra.Command {
	var f revokeFlags
	var force bool
	c := &cobra.Command{Use: "add",
		Short: "Revoke an identity, key or certificate; its open connections end within a second",
		Args:  cli.Args(cobra.NoArgs),
		RunE: func(c *cobra.Command, _ []string) error {
			e, err := f.revocation()
			if err != nil {
				return err
			}
			return a.WithClient(c.Context(), func(ctx context.Context, c *client.Client) error {
				done, err := c.Revocations().Add(ctx, e, force)
				if err == nil && !done.Seen {
					a.Infof("revoked, but no node has seen this identity or key since it started; check the spelling%s",
						silentNodes(done.Silent))
				}
				return err
			})
		}}
	f.add(c)
	c.Flags().StringVar(&f.entry.Reason, "reason", "", "reason, shown by 'waxwing revoke ls'")
	c.Flags().BoolVar(&force, "force", false, "revoke the entry even if it matches your own certificate")
	return c
}

func silentNodes(list []string) string {
	if len(list) == 0 {
		return ""
	}
	return " These nodes did not answer: " + strings.Join(list, ", ")
}

func newRevokeRemove(a *cli.App) *cobra.Command {
	var f revokeFlags
	c := &cobra.Command{Use: "rm", Short: "Remove an entry from the revocation list", Args: cli.Args(cobra.NoArgs),
		RunE: func(c *cobra.Command, _ []string) error {
			e, err := f.revocation()
			if err != nil {
				return err
			}
			question := "Remove the revocation of " + e.Identity + e.SPKI + e.Serial + "?"
			return a.WithConfirmation(c.Context(), question, func(ctx context.Context, c *client.Client) error {
				return removeRevocation(ctx, c, e)
			})
		}}
	f.add(c)
	return c
}

// removeRevocation removes an entry. A missing entry is an error, so that a typo does not look like success.
func removeRevocation(ctx context.Context, c *client.Client, e client.Revocation) error {
	list, err := c.Revocations().List(ctx)
	if err != nil {
		return err
	}
	kind, value, _ := e.Target()
	there := func(r client.Revocation) bool {
		k, v, _ := r.Target()
		return k == kind && v == value && r.Issuer == e.Issuer
	}
	if !slices.ContainsFunc(list, there) {
		return &cli.ExitError{Code: cli.ExitNotFound, Err: errors.New("there is no such entry; see: waxwing revoke ls")}
	}
	return c.Revocations().Remove(ctx, e)
}

func newRevokeList(a *cli.App) *cobra.Command {
	return &cobra.Command{Use: "ls", Short: "List the revocations", Args: cli.Args(cobra.NoArgs),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, _ []string) error {
			list, err := c.Revocations().List(ctx)
			if err != nil {
				return err
			}
			t := &cli.Table{Head: []string{"WHAT", "VALUE", "ISSUER", "REASON", "BY", "AT"}}
			for _, r := range list {
				what, val := "identity", r.Identity
				if r.SPKI != "" {
					what, val = "key", r.SPKI
				} else if r.Serial != "" {
					what, val = "serial", r.Serial
				}
				t.Add(what, val, cli.OrDash(r.Issuer), cli.OrDash(r.Reason), r.By, cli.FormatTime(r.At))
			}
			return a.Print(append([]client.Revocation{}, list...), t)
		})}
}
