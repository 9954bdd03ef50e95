package cert

import (
	"cmp"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/internal/secret"
)

// NewPKICommand returns `waxwing pki`. It defines the subcommands init and crl itself.
func NewPKICommand(a *cli.App) *cobra.Command {
	var o ca.Options
	var ifMissing bool
	c := &cobra.Command{Use: "init DIR", Short: "Create a root CA and an issuing CA in a directory",
		Args: cli.Args(cobra.ExactArgs(1)), RunE: func(_ *cobra.Command, args []string) error {
			if o.TrustDomain == "" {
				return cli.UsageError("pki init: --trust-domain is required, such as example.org")
			}
			if err := o.Hosts.Check(); err != nil {
				return cli.UsageError("pki init: --host: %w", err)
			}

			cli.SetUmask()
			if ifMissing {
				if _, err := ca.Open(args[0]); err == nil {
					return nil
				}
			}

			if _, err := ca.InitWith(args[0], o); err != nil {
				return err
			}

			a.Infof("CA for %s in %s: give %s to brokers and clients, keep %s offline",
				o.TrustDomain, args[0], filepath.Join(args[0], ca.RootsFile), filepath.Join(args[0], ca.RootKeyFile))
			return nil
		}}

	c.Flags().StringVar(&o.TrustDomain, "trust-domain", "", "SPIFFE trust domain of all identities")
	c.Flags().BoolVar(&ifMissing, "if-missing", false, "succeed without changes if the CA already exists")
	c.Flags().StringArrayVar((*[]string)(&o.Hosts), "host", nil, hostUsage+" (default: any)")
	c.Flags().BoolVar(&o.URIConstraint, "uri-constraint", false, uriConstraintUsage)

	crl := &cobra.Command{Use: "crl DIR",
		Short: "Renew the CA's revocation list, which expires after 30 days; brokers load it through tls.crl",
		Args:  cli.Args(cobra.ExactArgs(1)),
		RunE: func(_ *cobra.Command, args []string) error {
			authority, err := ca.Open(args[0])
			if err != nil {
				return cli.UsageError("%w", err)
			}

			// Without serial numbers, Revoke only signs the list again, with a new expiry.
			return authority.Revoke()
		}}

	return cli.CommandGroup("pki", "Create and manage the built-in certificate authority (CA)", c, crl, newPKIExport(a),
		newPKIAddHost(a), newPKIRotate(a), newPKIStatus(a), newPKIRetire(a))
}

// newPKIAddHost returns `waxwing pki add-host`. It only changes the CA's folder, and contacts no broker.
func newPKIAddHost(a *cli.App) *cobra.Command {
	var rootKey string
	c := &cobra.Command{Use: "add-host DIR HOST...", Short: "Allow the issuing CA to issue certificates for more hosts",
		Long: `Allow the issuing CA in DIR to issue certificates for more hosts. Each HOST is a host name,
*.DOMAIN, an IP address or a network. Requires the root key. The root certificate and the issuing
key do not change, so clients are unaffected and existing certificates remain valid. 'waxwing
cluster add-host' performs this step automatically.`,
		Args: cli.Args(cobra.MinimumNArgs(2)), RunE: func(_ *cobra.Command, args []string) error {
			dir, hosts := args[0], args[1:]
			before, err := ca.OpenPublic(dir)
			if err != nil {
				return cli.UsageError("%w", err)
			}

			keyFile := cmp.Or(rootKey, filepath.Join(dir, ca.RootKeyFile))
			if err := a.CheckKeyModes(keyFile); err != nil {
				return err
			}

			cli.SetUmask()
			authority, err := ca.AddHosts(dir, keyFile, hosts)
			if err != nil {
				return cli.UsageError("%w", err)
			}

			if authority.Issuer().Equal(before.Issuer()) {
				a.Infof("nothing has changed: the issuing CA already permits %s", authority.Hosts())
				return nil
			}

			a.Infof("the issuing CA now permits %s; replace your copies of %s, and %s", authority.Hosts(),
				filepath.Join(dir, ca.CertFile), giveToNodes)
			return nil
		}}

	c.Flags().StringVar(&rootKey, "root-key", "", rootKeyUsage)
	return c
}

func newPKIExport(a *cli.App) *cobra.Command {
	var passphrase string
	c := &cobra.Command{Use: "export DIR FILE --passphrase-file FILE",
		Short: "Export the encrypted issuing key, for nodes that issue certificates",
		Args:  cli.Args(cobra.ExactArgs(2)), RunE: func(_ *cobra.Command, args []string) error {
			if passphrase == "" || filepath.Clean(passphrase) == filepath.Clean(args[1]) {
				return cli.UsageError("pki export: --passphrase-file is required, and must differ from FILE")
			}

			// A missing file is created, and the passphrase itself must not become its name.
			isWord := strings.Trim(passphrase, "abcdefghijklmnopqrstuvwxyz._-") == ""
			if !isWord && secret.CheckFile(passphrase) != nil {
				return cli.UsageError("pki export: --passphrase-file needs a file, not the passphrase; for a new one write ./NAME")
			}
			if !missing(args[1]) {
				return cli.UsageError("pki export: %s exists; choose another name", args[1])
			}

			authority, err := ca.Open(args[0])
			if err != nil {
				return cli.UsageError("%w", err)
			}
			if err := authority.ExportFile(args[1], passphrase); err != nil {
				return err
			}

			a.Infof("on issuing nodes, set issuer.file to %s and issuer.passphrase_file to %s", args[1], passphrase)
			return nil
		}}

	c.Flags().StringVar(&passphrase, "passphrase-file", "",
		"passphrase file; if it does not exist, it is created with a random passphrase")
	return c
}
