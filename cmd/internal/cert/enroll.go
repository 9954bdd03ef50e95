package cert

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/clientconfig"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

func newCertEnroll(a *cli.App) *cobra.Command {
	var to destination
	var token, tokenFile string
	c := &cobra.Command{
		Use:   "enroll [NAME] --server HOST {--token TOKEN | --token-file FILE --ca FILE}",
		Short: "Generate a key and obtain a certificate in exchange for a token",
		Long: `Generate a private key and obtain its certificate from a broker, in exchange for an enrollment token
from 'waxwing token create'. The key never leaves this machine. The token determines the identity
and pins the root certificate that the broker must use. NAME only sets the file names (default:
tls).

Each node rate-limits enrollment to two requests per second per address. When it is rate-limited,
the command waits for up to ten minutes, or for --timeout.

If the output directory DIR contains no context (saved connection settings), the command creates
one. Set WAXWING_CONFIG_DIR=DIR to run other commands without connection flags.

With --if-missing, an expired certificate is renewed, and the token is used only if the renewal
fails. To renew the certificate automatically, run 'waxwing cert agent'.

Pods and CI jobs can enroll without a token from an administrator. With --token-file, the command
presents the OIDC token issued by the platform, and an oidc rule in the policy determines the
identity. The broker is verified against --ca before the token is sent. These certificates are valid
for one hour by default and cannot be renewed. To replace one, run the command again with --force,
or run 'waxwing cert agent --token-file'. See docs/operations/oidc.md.`,
		Args: cli.Args(cobra.MaximumNArgs(1)),
		RunE: func(c *cobra.Command, names []string) error {
			name := cmp.Or(append(names, "tls")...)
			token = cmp.Or(token, a.Env("WAXWING_TOKEN"))

			switch {
			case !c.Flags().Changed("token-file") && strings.Count(token, ".") == 2:
				return cli.UsageError("cert enroll: this looks like an OIDC token; put it into a file, and use --token-file")
			case !c.Flags().Changed("token-file"):
				return enroll(c.Context(), a, name, token, &to)
			case tokenFile == "" || token != "":
				return cli.UsageError("cert enroll: --token-file needs the name of a file, and excludes --token and " +
					"WAXWING_TOKEN")
			}
			return enrollWithFile(c.Context(), a, name, tokenFile, &to)
		},
	}
	c.Flags().StringVar(&token, "token", "",
		"enrollment token; set WAXWING_TOKEN instead to hide it from other users of this machine")
	c.Flags().StringVar(&tokenFile, "token-file", "", tokenFileUsage)
	to.addFlags(c, "dir", "")
	return c
}

// enrollWithFile is enroll for an OIDC token.
func enrollWithFile(ctx context.Context, a *cli.App, name, tokenFile string, to *destination) error {
	files, keep, err := to.prepare(name)
	if err != nil || keep {
		return err
	}

	e, err := newExchanger(a, files, tokenFile, noCheck)
	if err != nil {
		return err
	}

	// If --if-missing replaces an expired certificate, the folder's roots are those of that one, and may be out of date.
	e.keepRoots = !to.force && missing(files.Cert)

	ctx, cancel := a.SlowRequest(ctx)
	defer cancel()

	err = e.replace(ctx)
	if errors.Is(err, errOtherRoots) {
		return cli.UsageError("%w; choose another --dir, or use --force to replace it", err)
	}
	return err
}

// enroll exchanges a token for a certificate, and writes it with its key, the roots and a context. With --if-missing it
// can run at every start of a service: it keeps a valid certificate, and renews an expired one.
func enroll(ctx context.Context, a *cli.App, name, token string, to *destination) error {
	files, keep, err := to.prepare(name)
	if err != nil || keep {
		return err
	}

	// With --if-missing, prepare has kept any valid certificate. So one that exists has expired.
	expired := to.ifMissing && !missing(files.Cert)
	if token == "" && !expired {
		return cli.UsageError("cert enroll: --token or WAXWING_TOKEN is required; an admin runs 'waxwing token create'")
	}

	o, err := optionsFor(a, files, to.roots())
	if err != nil {
		return err
	}

	// Try a renewal first. A token works once, and this one was probably spent at the service's first start. If the
	// renewal fails, as for a certificate that expired too long ago, a new token can still help.
	var renewErr error
	if expired {
		renewErr = client.Renew(ctx, o)
		if renewErr == nil {
			return printFiles(a, files, to.roots())
		}
		if token == "" {
			return fmt.Errorf("renew the expired certificate %s: %w", files.Cert, renewErr)
		}
	}

	ctx, cancel := a.SlowRequest(ctx)
	defer cancel()

	if err := client.Enroll(ctx, o, token); err != nil {
		return errors.Join(renewErr, err)
	}
	if err := saveContext(to.dir, name, o); err != nil {
		return fmt.Errorf("%s was written, but saving the connection settings (the context) failed: %w; "+
			"add them with 'waxwing context add'", files.Cert, err)
	}
	return printFiles(a, files, to.roots())
}

// saveContext writes a context into the folder of its certificate, unless that has contexts already.
// Its paths are relative, so that the folder can be moved, copied or mounted elsewhere.
func saveContext(dir, name string, o client.Options) error {
	if !missing(filepath.Join(dir, clientconfig.FileName)) {
		return nil
	}

	entry := cli.ContextEntry{Servers: o.Servers,
		Cert: filepath.Base(o.CertFile), Key: filepath.Base(o.KeyFile), CA: filepath.Base(o.CAFile),
		ServerName: o.ServerName, TrustDomain: o.TrustDomain, Renew: o.TokenFile == ""}
	if o.DisableDiscovery {
		entry.Discovery = clientconfig.DiscoveryOff
	}
	return cli.SaveContextIn(filepath.Clean(dir), name, entry)
}
