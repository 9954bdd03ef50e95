package cert

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/dname"
	"github.com/waxwing-mq/waxwing/internal/units"
)

// NewRevokeCommand returns `waxwing revoke`.
func NewRevokeCommand(a *cli.App) *cobra.Command {
	return cli.CommandGroup("revoke", "Revoke identities, keys and certificates immediately", newRevokeAdd(a),
		newRevokeList(a), newRevokeRemove(a), newRevokeReset(a))
}

// revokeFlags name the entry of the revocation list.
type revokeFlags struct{ entry admin.Revocation }

func (f *revokeFlags) add(c *cobra.Command) {
	flags := c.Flags()
	flags.StringVar(&f.entry.Identity, "identity", "", "identity, such as spiffe://example.org/client/orders")
	flags.StringVar(&f.entry.SPKI, "spki", "", "SHA-256 of a public key in hexadecimal, from 'waxwing cert inspect'")
	flags.StringVar(&f.entry.Serial, "serial", "", "serial number of a certificate in hexadecimal; requires --issuer")
	flags.StringVar(&f.entry.Issuer, "issuer", "", "the certificate's issuer, from 'waxwing cert inspect' or openssl")
}

// revocation returns the entry that the flags name. They must name exactly one.
func (f *revokeFlags) revocation() (admin.Revocation, error) {
	if _, _, err := f.entry.Target(); err != nil {
		return f.entry, cli.UsageError("revoke: set exactly one of --identity, --spki, or --serial with --issuer")
	}
	return f.entry, nil
}

// value returns the identity, key hash or serial number, whichever is set.
func (f *revokeFlags) value() string { return f.entry.Identity + f.entry.SPKI + f.entry.Serial }

func newRevokeAdd(a *cli.App) *cobra.Command {
	var f revokeFlags
	c := &cobra.Command{Use: "add",
		Short: "Revoke an identity, key or certificate, and close its connections within a second",
		Args:  cli.Args(cobra.NoArgs)}
	f.add(c)
	c.Flags().StringVar(&f.entry.Reason, "reason", "", "reason, shown by 'waxwing revoke ls'")
	how := addRevokeOptions(c)

	c.RunE = func(c *cobra.Command, _ []string) error {
		e, err := f.revocation()
		if err != nil {
			return err
		}
		_, err = how.run(c.Context(), a, func(context.Context, *client.Client) (admin.Revocation, error) { return e, nil })
		return err
	}
	return c
}

// revokeOptions are the flags that say how an entry is added.
type revokeOptions struct {
	admin.RevokeOptions
	since           string
	keepDescendants bool
	leaf            *x509.Certificate // the certificate to revoke, if the user has named its file
}

func addRevokeOptions(c *cobra.Command) *revokeOptions {
	o, flags := &revokeOptions{}, c.Flags()
	flags.BoolVar(&o.Force, "force", false,
		"revoke even if this locks out you or a majority of the nodes, or if no node knows the issuer")
	flags.BoolVar(&o.Descendants, "descendants", false,
		"also list and revoke, recursively, the tokens and certificates that it authorized")
	flags.BoolVar(&o.keepDescendants, "keep-descendants", false, "leave the certificates that it authorized valid")
	flags.StringVar(&o.since, "since", "", "with --descendants: only those authorized since "+units.Past.Help())
	flags.BoolVar(&o.DryRun, "dry-run", false, "show who would be affected, without revoking anything")
	return o
}

// run adds the revocation that find returns, and reports who is affected. If the brokers have accepted the revocation,
// it returns their response, even together with an error.
func (o *revokeOptions) run(ctx context.Context, a *cli.App,
	find func(context.Context, *client.Client) (admin.Revocation, error)) (accepted *admin.Revoked, err error) {
	if o.since != "" && !o.Descendants {
		return nil, cli.UsageError("--since needs --descendants")
	}
	if o.Descendants && o.keepDescendants {
		return nil, cli.UsageError("--descendants cannot be combined with --keep-descendants")
	}
	if o.Since, err = parseSince(o.since); err != nil {
		return nil, err
	}

	err = a.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
		entry, err := find(ctx, c)
		if err != nil {
			return err
		}

		// With --force the caller may revoke itself, and then loses the connection before the answer arrives. A dry run
		// fetches the answer beforehand.
		var preview admin.Revoked
		if o.Force && !o.DryRun {
			dry := o.RevokeOptions
			dry.DryRun = true
			if preview, err = admin.New(c).Revocations().Add(ctx, entry, dry); err != nil {
				return err
			}
		}

		done, err := admin.New(c).Revocations().Add(ctx, entry, o.RevokeOptions)
		if preview.CutsCaller && errors.Is(err, client.ErrRevoked) {
			done, err = preview, nil // being refused as revoked shows that the revocation is in force
		}
		if err != nil {
			return err
		}

		accepted = &done
		reportErr := o.report(a, a.NameCluster(c), &entry, &done)
		return errors.Join(reportErr, o.checkIdentityKnown(&entry, &done), o.checkRenewalsFound(&entry, &done),
			o.checkDescendantsDecided(a, &done))
	})
	return accepted, err
}

// checkIdentityKnown fails if the cluster knows nothing of a revoked identity. Any name can be revoked, so a typo would
// otherwise look like success.
func (o *revokeOptions) checkIdentityKnown(entry *admin.Revocation, r *admin.Revoked) error {
	if o.DryRun || entry.Identity == "" || describeMatches(r) != "" {
		return nil
	}
	return fmt.Errorf("the revocation is recorded, but no node or binding knows %s, so it may end nobody's access; check "+
		"the spelling, and remove a wrong entry with 'waxwing revoke rm'", cli.Printable(entry.Identity))
}

// checkDescendantsDecided fails if certificates that the target has authorized keep their access, and no flag has asked
// for that. A dry run only warns.
func (o *revokeOptions) checkDescendantsDecided(a *cli.App, r *admin.Revoked) error {
	if o.Descendants || o.keepDescendants {
		return nil
	}

	var holders []string
	for _, c := range r.Certificates {
		if !c.Revoked && time.Since(c.NotAfter) < identity.RenewalGrace {
			holders = append(holders, cli.Printable(c.Identity))
		}
	}

	// Tokens follow the certificates, so a response with a token has omitted no certificate.
	hasUnlisted := r.Omitted > 0 && len(r.Tokens) == 0
	if len(holders) == 0 && !hasUnlisted {
		return nil
	}

	const namedMax = 3
	slices.Sort(holders)
	holders = slices.Compact(holders)
	if len(holders) > namedMax || hasUnlisted {
		holders = append(holders[:min(len(holders), namedMax)], "others that 'waxwing cert ls' shows")
	}

	problem := "it has authorized certificates that stay valid, for " + strings.Join(holders, ", ") +
		"; repeat with --descendants to revoke them too, or with --keep-descendants"
	if o.DryRun {
		a.Warnf("%s", problem)
		return nil
	}
	return errors.New("the revocation is in force, but " + problem)
}

// checkRenewalsFound fails if the descendants of a key cannot be known. The cluster forgets the keys of expired
// certificates, so a thief may have renewed one, and have another key now.
func (o *revokeOptions) checkRenewalsFound(entry *admin.Revocation, r *admin.Revoked) error {
	if !o.Descendants || entry.SPKI == "" || r.Issued > 0 {
		return nil
	}

	outcome := "the key is revoked"
	if o.DryRun {
		outcome = "the key would be revoked"
	}

	return fmt.Errorf("%s, but the cluster knows no certificate with it, so an attacker who has renewed one keeps "+
		"access; revoke its serial with 'waxwing cert revoke FILE --descendants', or its identity with 'waxwing revoke "+
		"add --identity ID --descendants'", outcome)
}

// report prints the effects of a revocation: who loses access and, with --descendants, the list of descendants. These
// are the tokens and certificates that the revoked identity has authorised, directly or through others.
func (o *revokeOptions) report(a *cli.App, cluster string, entry *admin.Revocation, r *admin.Revoked) error {
	outcome := "revoked"
	if o.DryRun {
		outcome = "not revoked in this dry run"
	}

	result := cli.Printable(fmt.Sprintf("%s on %s: %s", outcome, cluster, describeTarget(entry)))
	if matches := describeMatches(r); matches != "" {
		a.Infof("%s; it matches %s", result, cli.Printable(matches))
	} else {
		a.Warnf("%s, but no node has seen this identity or key since it started%s%s", result,
			o.adviceIfUnseen(entry), silentNodes(r.Silent))
	}

	lockedOut := r.CutsNodes
	if r.CutsCaller {
		lockedOut = append([]string{"your own certificate"}, lockedOut...)
	}
	if len(lockedOut) > 0 {
		a.Infof("%s; it cuts off %s. If you are locked out, see: waxwing revoke reset --help", outcome,
			strings.Join(lockedOut, ", "))
	}

	if !o.Descendants {
		return nil
	}

	t := &cli.Table{
		Head:     []string{"WHAT", "IDENTITY", "SERIAL OR ID", "BY", "AT"},
		Optional: []string{"SERIAL OR ID", "AT", "BY"},
	}
	for _, c := range r.Certificates {
		t.Add("certificate", c.Identity, c.Serial, c.By, cli.FormatTime(c.At))
	}

	for _, token := range r.Tokens {
		t.Add("token", token.Identity, token.ID, token.By, cli.FormatTime(token.At))
	}

	a.Infof("%s, with %s", outcome, cli.Plural(countDescendants(r), "descendant"))
	if r.Omitted > 0 {
		a.Infof("%d of them are not listed here; see: waxwing cert ls", r.Omitted)
	}
	return a.Print(r, t)
}

// adviceIfUnseen says how to check a target that the cluster does not know.
func (o *revokeOptions) adviceIfUnseen(entry *admin.Revocation) string {
	switch {
	case o.leaf != nil: // The user has typed nothing.
		return ""
	case entry.Identity != "":
		return "; check the spelling"
	}

	// A key or serial is copied, and usually right. But the cluster forgets those of expired certificates.
	return "; that is normal for a certificate that is not in use or has expired; to be sure, compare it with " +
		"'waxwing cert inspect FILE'"
}

func silentNodes(list []string) string {
	if len(list) == 0 {
		return ""
	}
	return ". These nodes did not respond: " + strings.Join(list, ", ")
}

func newRevokeRemove(a *cli.App) *cobra.Command {
	var f revokeFlags
	c := &cobra.Command{Use: "rm", Short: "Remove an entry from the revocation list", Args: cli.Args(cobra.NoArgs),
		RunE: func(c *cobra.Command, _ []string) error {
			e, err := f.revocation()
			if err != nil {
				return err
			}
			question := "Remove the revocation of " + f.value() + "?"
			return a.WithConfirmation(c.Context(), question, func(ctx context.Context, c *client.Client) error {
				return removeRevocation(ctx, c, e)
			})
		}}

	f.add(c)
	return c
}

// removeRevocation removes an entry. A missing entry is an error, so that a typo does not look like success.
func removeRevocation(ctx context.Context, c *client.Client, e admin.Revocation) error {
	list, err := client.Collect(admin.New(c).Revocations().List(ctx))
	if err != nil {
		return err
	}

	kind, value, _ := e.Target()
	matching := slices.DeleteFunc(list, func(r admin.Revocation) bool {
		k, v, _ := r.Target()
		return k != kind || v != value || dname.Key(r.Issuer) != dname.Key(e.Issuer)
	})
	if len(matching) == 0 {
		return &cli.ExitError{Code: cli.ExitNotFound, Err: errors.New("there is no such entry; see: waxwing revoke ls")}
	}

	// The list may have one certificate under several notations of its issuer.
	for _, listed := range matching {
		e.Issuer = listed.Issuer
		if err := admin.New(c).Revocations().Remove(ctx, e); err != nil {
			return err
		}
	}
	return nil
}

func newRevokeList(a *cli.App) *cobra.Command {
	return &cobra.Command{Use: "ls", Short: "List the revoked identities, keys and certificates",
		Args: cli.Args(cobra.NoArgs),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, _ []string) error {
			list, err := client.Collect(admin.New(c).Revocations().List(ctx))
			if err != nil {
				return err
			}

			t := &cli.Table{
				Head:     []string{"WHAT", "VALUE", "ISSUER", "REASON", "BY", "AT"},
				Optional: []string{"REASON", "AT", "BY", "ISSUER"},
			}
			for _, r := range list {
				what, val := "identity", r.Identity
				if r.SPKI != "" {
					what, val = "key", r.SPKI
				} else if r.Serial != "" {
					what, val = "serial", r.Serial
				}
				t.Add(what, val, cli.OrDash(r.Issuer), cli.OrDash(r.Reason), r.By, cli.FormatTime(r.At))
			}

			return a.Print(append([]admin.Revocation{}, list...), t)
		})}
}
