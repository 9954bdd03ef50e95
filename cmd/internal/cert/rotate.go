package cert

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/renewalchain"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/internal/units"
)

const hostUsage = "name constraint: a host name, *.DOMAIN, IP address or network allowed in " +
	"broker certificates; repeatable"

const (
	rootKeyUsage       = "root key file (default: DIR/" + ca.RootKeyFile + ")"
	uriConstraintUsage = "add a URI name constraint, for use by other software; rustls rejects such certificates"
)

// newPKIRotate returns `waxwing pki rotate`. It only changes the CA's folder, and contacts no broker.
func newPKIRotate(a *cli.App) *cobra.Command {
	var o ca.Rotation
	var stolen bool
	var since string
	c := &cobra.Command{Use: "rotate DIR", Short: "Rotate the issuing CA, and optionally the root CA",
		Long: `Replace the issuing CA in DIR. With --root, also replace the root CA. Requires root.key and
roots.crt. The new CA permits the same hosts as the one in ca.crt.

The cluster is unaffected until its nodes load the new CA (see 'waxwing cluster update-hosts' and
'waxwing pki export'). The old CA remains valid until you run 'waxwing pki retire'. For the full
procedure, see docs/runbooks/change-root.md.`,
		Args: cli.Args(cobra.ExactArgs(1)), RunE: func(_ *cobra.Command, args []string) (err error) {
			if stolen != (since != "") {
				return cli.UsageError("pki rotate: set both --stolen and --since, or neither")
			}
			if o.Stolen, err = parseSince(since); err != nil {
				return err
			}
			if err := o.Hosts.Check(); err != nil {
				return cli.UsageError("pki rotate: --host: %w", err)
			}

			switch {
			case o.AnyHost && len(o.Hosts) > 0:
				return cli.UsageError("pki rotate: set --host or --any-host, not both")
			case o.DropHosts && len(o.Hosts) == 0:
				return cli.UsageError("pki rotate: --drop-hosts needs --host for each host that stays")
			case o.URIConstraint && !o.Root:
				return cli.UsageError("pki rotate: --uri-constraint needs --root, " +
					"because an issuing CA inherits the constraint from its root")
			}

			keyFile := cmp.Or(o.RootKeyFile, filepath.Join(args[0], ca.RootKeyFile))
			if err := a.CheckKeyModes(keyFile); err != nil {
				return err
			}

			cli.SetUmask()
			authority, err := ca.Rotate(args[0], o)
			if err != nil {
				return cli.UsageError("%w", err)
			}
			if o.Root {
				a.Infof("%s now also has the new root's key: replace its copies, and append %s to tls.ca of the "+
					"issuing nodes", keyFile, filepath.Join(args[0], ca.RootsFile))
			}

			a.Infof("the issuing CA is now %s, for %s; %s", authority.Issuer().Subject, authority.Hosts(), giveToNodes)
			return nil
		}}

	flags := c.Flags()
	flags.BoolVar(&o.Root, "root", false, "also replace the root CA")
	flags.BoolVar(&stolen, "stolen", false,
		"the old key is compromised: renew only client certificates recorded in 'cert ls' before --since")
	flags.StringVar(&since, "since", "", "earliest possible time of the compromise: "+units.Past.Help())
	flags.StringVar(&o.RootKeyFile, "root-key", "", rootKeyUsage)
	flags.StringArrayVar((*[]string)(&o.Hosts), "host", nil, hostUsage+" (default: unchanged)")
	flags.BoolVar(&o.DropHosts, "drop-hosts", false, "allow --host to omit hosts that the current CA permits")
	flags.BoolVar(&o.AnyHost, "any-host", false, "allow the new CA to issue certificates for any host")
	flags.BoolVar(&o.URIConstraint, "uri-constraint", false, "with --root, "+uriConstraintUsage)
	return c
}

const giveToNodes = "give it to the nodes with 'waxwing cluster update-hosts' or 'waxwing pki export'"

// withCA runs a command with the public files of the CA in the folder that it names, and with a client.
func withCA(a *cli.App,
	run func(context.Context, *client.Client, *ca.Authority) error) func(*cobra.Command, []string) error {
	return func(c *cobra.Command, args []string) error {
		authority, err := ca.OpenPublic(args[0])
		if err != nil {
			return cli.UsageError("%w", err)
		}
		return a.WithClient(c.Context(),
			func(ctx context.Context, c *client.Client) error { return run(ctx, c, authority) })
	}
}

func newPKIStatus(a *cli.App) *cobra.Command {
	var wait time.Duration
	c := &cobra.Command{Use: "status DIR", Short: "List the nodes and clients that still use an old CA",
		Long: `List everything that still uses a CA older than the one in DIR: nodes, open connections to any node,
and valid certificates in 'waxwing cert ls' that have not been renewed since the rotation. An
issuing node also remains listed until idle agents and OIDC token holders have replaced their
certificates. A certificate created by 'waxwing cert issue' and never renewed is listed only while
it is connected.

Requires the 'admin' and 'observe' permissions. The command does not read any private key from DIR.`,
		Args: cli.Args(cobra.ExactArgs(1)),
		RunE: withCA(a, func(ctx context.Context, c *client.Client, authority *ca.Authority) error {
			for end := time.Now().Add(wait); ; {
				users, err := oldUsers(ctx, c, authority)
				if err != nil {
					return err
				}
				if len(users) == 0 || wait == 0 {
					return printUsers(a, users)
				}
				if time.Now().After(end) {
					return errors.Join(printUsers(a, users), fmt.Errorf("pki status: an old CA is still in use after %v", wait))
				}
				if !tick.Pause(ctx, time.Second) {
					return errors.Join(printUsers(a, users), context.Cause(ctx))
				}
			}
		})}
	c.Flags().Var((*units.Duration)(&wait), "wait",
		"wait up to this long for old CAs to fall out of use; exit with code 1 on timeout")
	return c
}

func newPKIRetire(a *cli.App) *cobra.Command {
	var force bool
	c := &cobra.Command{Use: "retire DIR",
		Short: "Revoke the CAs replaced by 'pki rotate', once they are no longer in use",
		Long: `Revoke the keys of the issuing and root CAs that 'waxwing pki rotate' replaced, and remove those CAs
from DIR. Nodes and clients that renew their certificates then remove the retired root certificates
from their files. The command fails while 'waxwing pki status' lists any users of an old CA.

The old root certificates are kept in DIR/retired-roots.crt, only for verifying older backups.`,
		Args: cli.Args(cobra.ExactArgs(1)),
		RunE: withCA(a, func(ctx context.Context, c *client.Client, authority *ca.Authority) error {
			return retire(ctx, a, c, authority, force)
		})}
	c.Flags().BoolVar(&force, "force", false,
		"retire old CAs even if this locks out their users; you and a majority of the nodes must use the new CA")
	return c
}

// retire revokes the keys of all replaced roots and issuing CAs at the brokers, and removes them from the CA's folder.
// Without force, it refuses while anybody still depends on one of them.
func retire(ctx context.Context, a *cli.App, c *client.Client, authority *ca.Authority, force bool) error {
	old := slices.Clone(authority.OldRoots())
	for _, f := range authority.Former() {
		old = append(old, f.Certificate)
	}

	if len(old) == 0 {
		return &cli.ExitError{Code: cli.ExitNotFound, Err: fmt.Errorf("pki retire: the directory contains no CA that " +
			"'waxwing pki rotate' has replaced; to revoke another CA, use 'waxwing revoke add --spki'")}
	}

	users, err := oldUsers(ctx, c, authority)
	if err == nil && len(users) > 0 {
		err = printUsers(a, users)
	}
	if err != nil {
		return err
	}
	if len(users) > 0 && !force {
		return fmt.Errorf("pki retire: the old CA has %d users; wait until they have renewed, or use --force", len(users))
	}

	for _, cert := range old {
		// Never forced: cutting off the caller or the cluster is a decision for 'revoke add --force'.
		_, err := admin.New(c).Revocations().Add(ctx, admin.Revocation{SPKI: fmt.Sprintf("%x", identity.SPKIHash(cert)),
			Reason: ca.RetiredPrefix + cert.Subject.String()}, admin.RevokeOptions{})
		if err != nil {
			return fmt.Errorf("retire %s: %w", cert.Subject, err)
		}
		a.Infof("retired %s", cert.Subject)
	}

	// The folder changes last, so that the command can be repeated if a revocation fails.
	return authority.Retire()
}

// oldUser is somebody who depends on an old CA.
type oldUser struct {
	Kind   string `json:"kind"` // node, connection or certificate
	Name   string `json:"name"`
	Detail string `json:"detail"`
}

func printUsers(a *cli.App, users []oldUser) error {
	t := &cli.Table{
		Head:     []string{"KIND", "NAME", "DETAIL"},
		Optional: []string{"KIND"},
	}
	for _, u := range users {
		t.Add(u.Kind, u.Name, u.Detail)
	}
	if len(users) == 0 {
		a.Infof("nobody uses an old CA")
	}
	return a.Print(append([]oldUser{}, users...), t)
}

// oldUsers lists the nodes, connections and valid certificates that depend on a replaced CA. A node that does not
// answer is listed, too, because it might.
func oldUsers(ctx context.Context, c *client.Client, authority *ca.Authority) (users []oldUser, err error) {
	status, statusErr := admin.New(c).Cluster().Status(ctx)
	connections, silent, clientsErr := admin.New(c).Cluster().Clients(ctx)
	issued, err := client.Collect(admin.New(c).Certificates().List(ctx))
	if err := cmp.Or(statusErr, clientsErr, err); err != nil {
		return nil, err
	}

	current := authority.Issuer().Subject.String()

	// Certificates of an external CA are not affected by a rotation. Those of Waxwing's own CA are recognised by the form
	// of their serial number, or by the name of a former issuer.
	fromOldCA := func(issuer, serial string) bool {
		former := func(f ca.Former) bool { return f.Subject.String() == issuer }
		return issuer != current && (renewalchain.IsWaxwingSerial(serial) || slices.ContainsFunc(authority.Former(), former))
	}

	for _, m := range status.Members {
		detail := ""
		switch {
		case m.Error != "" || slices.Contains(silent, m.ID):
			detail = "it does not answer"
		case m.IssuingCA != "" && m.IssuingCA != current:
			detail = "it issues from " + m.IssuingCA
		case fromOldCA(m.CertIssuer, m.CertSerial):
			detail = "its certificate is from " + m.CertIssuer
		case m.CertIssuer == current && m.CertRoot != authority.Root().Subject.String():
			detail = "its tls.ca lacks " + authority.Root().Subject.String()
		case m.OldCAMs > 0:
			left := time.Duration(m.OldCAMs) * time.Millisecond
			detail = fmt.Sprintf("idle agents or holders of OIDC tokens may use an old CA for another %v",
				left.Truncate(time.Second))
		default:
			continue
		}

		users = append(users, oldUser{"node", m.ID, detail})
	}

	for _, conn := range connections {
		if fromOldCA(conn.Issuer, conn.Serial) {
			users = append(users, oldUser{"connection", conn.Principal,
				fmt.Sprintf("from %s to %s, serial %s of %s", conn.RemoteAddr, conn.Node, conn.Serial, conn.Issuer)})
		}
	}

	// In the list, each certificate is followed by its renewals. Only the newest one counts.
	for i, cert := range issued {
		renewed := i+1 < len(issued) && renewalchain.ID(issued[i+1].Serial) == renewalchain.ID(cert.Serial)
		if !renewed && !cert.Revoked && time.Now().Before(cert.NotAfter) && fromOldCA(cert.Issuer, cert.Serial) {
			users = append(users, oldUser{"certificate", cert.Identity,
				fmt.Sprintf("until %s, serial %s of %s", cli.FormatTime(cert.NotAfter), cert.Serial, cert.Issuer)})
		}
	}
	return users, nil
}
