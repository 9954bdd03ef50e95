package cert

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/internal/lineage"
	"github.com/waxwing-mq/waxwing/internal/renew"
)

func newCertRenew(a *cli.App) *cobra.Command {
	var pki, ttl string
	c := &cobra.Command{
		Use:   "renew [FILE]",
		Short: "Replace a certificate and its key, and keep the identity",
		Long: `Replace a certificate and its key, and keep the identity. Running clients and brokers load the new
files. The key of NAME.crt is NAME.key, or --key. Without FILE, your own certificate is renewed.

An issuing broker renews the certificate, also up to 30 days after it has expired. The broker is
checked against --ca, else the roots.crt beside FILE, else the CA of the context. That file gets the
brokers' current roots, and loses those that are retired.

With --pki, the CA in that folder renews it instead. The command then checks the CA's revocation
list. If a context is selected or a server is named, it also checks the revocations of the brokers,
which needs the right 'admin'. A revoked certificate is not renewed.`,
		Args: cli.Args(cobra.MaximumNArgs(1)),
		RunE: func(c *cobra.Command, files []string) error { return renewCert(c.Context(), a, files, pki, ttl) },
	}
	c.Flags().StringVar(&pki, "pki", "", "folder of the CA (default: ask the brokers)")
	c.Flags().StringVar(&ttl, "ttl", "", "with --pki: lifetime (default: the same as before)")
	return c
}

func renewCert(ctx context.Context, a *cli.App, files []string, pki, ttl string) (err error) {
	var life time.Duration
	if ttl != "" {
		if pki == "" {
			return cli.UsageError("cert renew: --ttl needs --pki; brokers keep the lifetime")
		}
		if life, err = parseLifetime("--ttl", ttl); err != nil {
			return err
		}
	}

	list, err := renewals(a, files, pki, life)
	if err != nil {
		return err
	}
	return list[0].run(ctx, a)
}

// renewal says how one certificate is renewed.
type renewal struct {
	files   renew.Files
	pki     string         // the folder of the CA; if it is empty, the brokers renew the certificate
	life    time.Duration  // the new lifetime, with pki; 0 keeps the previous one
	brokers client.Options // how to reach the brokers, without pki
}

// renewals checks the arguments of cert renew and cert agent. Without files it selects the caller's own certificate.
func renewals(a *cli.App, files []string, pki string, life time.Duration) (list []renewal, err error) {
	if len(files) == 0 {
		o, err := a.ClientOptions()
		return []renewal{{renew.Files{Cert: o.CertFile, Key: o.KeyFile}, pki, life, o}}, err
	}

	for _, file := range files {
		if _, err := identity.ReadCertificates(file); err != nil {
			return nil, cli.UsageError("%w", err)
		}

		r := renewal{files: filesOf(file), pki: pki, life: life}

		// --key names the key of this file, unless it belongs to another certificate in --cert. The flags are then
		// cleared, so that checkNotRevoked connects with the identity of the context.
		if len(files) == 1 && (a.Flags.Cert == "" || a.Flags.Cert == file) {
			r.files.Key = cmp.Or(a.Flags.Key, r.files.Key)
			a.Flags.Cert = ""
			a.Flags.Key = ""
		}

		roots := filepath.Join(filepath.Dir(file), ca.RootsFile)
		if a.Flags.CA != "" || missing(roots) {
			roots = ""
		}

		// With --pki no broker is needed, so incomplete connection settings are not an error.
		if r.brokers, err = optionsFor(a, r.files, roots); err != nil && pki == "" {
			return nil, err
		}
		list = append(list, r)
	}

	return list, nil
}

func (r *renewal) run(ctx context.Context, a *cli.App) (err error) {
	if r.pki == "" {
		err = client.Renew(ctx, r.brokers)
	} else {
		err = r.atCA(ctx, a)
	}
	if err != nil {
		return err
	}
	return printFiles(a, r.files, "")
}

// atCA renews the certificate with the CA in the folder r.pki, and replaces its files.
func (r *renewal) atCA(ctx context.Context, a *cli.App) error {
	old, err := os.ReadFile(r.files.Cert)
	if err != nil {
		return cli.UsageError("cert renew: %w", err)
	}

	authority, err := ca.Open(r.pki)
	if err != nil {
		return cli.UsageError("%w", err)
	}

	issued, err := authority.Renew(old, r.life)
	if errors.Is(err, ca.ErrRevoked) || errors.Is(err, ca.ErrLastDay) {
		return &cli.ExitError{Code: cli.ExitDenied, Err: err}
	}
	if err != nil {
		return cli.UsageError("%w", err)
	}

	// The CA knows only its own revocation list. The new certificate is still only in memory, and is dropped if the
	// brokers have revoked the old one.
	if err := checkNotRevoked(ctx, a, r.files.Cert, old); err != nil {
		return err
	}

	if roots := filepath.Join(filepath.Dir(r.files.Cert), ca.RootsFile); !missing(roots) {
		if err := renew.UpdateRoots(roots, authority.Roots(), nil); err != nil {
			return err
		}
	}
	return r.files.Write(issued.CertPEM, issued.KeyPEM)
}

// checkNotRevoked fails if a certificate is in the brokers' revocation list. If the list cannot be read, it prints a
// note and succeeds: the caller has the CA's key and may be offline.
func checkNotRevoked(ctx context.Context, a *cli.App, file string, text []byte) error {
	if r, err := a.ResolveTarget(); err != nil || r.Servers.Value == "" {
		return err
	}

	certs, err := identity.ParseCertificates(file, text)
	if err != nil {
		return cli.UsageError("cert renew: %w", err)
	}

	var list []client.Revocation
	err = a.WithClient(ctx, func(ctx context.Context, c *client.Client) (err error) {
		list, err = client.Collect(c.Revocations().List(ctx))
		return err
	})
	if err != nil {
		a.Infof("note: could not check whether %s is revoked at the brokers: %v", file, err)
		return nil
	}

	for _, r := range list {
		if revokes(&r, certs[0]) {
			return &cli.ExitError{Code: cli.ExitDenied,
				Err: fmt.Errorf("renew certificate: %w: by %s at %s, %q; see: waxwing revoke ls", ca.ErrRevoked, r.By,
					cli.FormatTime(r.At), r.Reason)}
		}
	}
	return nil
}

// revokes reports whether a revocation covers a certificate.
func revokes(r *client.Revocation, c *x509.Certificate) bool {
	key := identity.SPKIHash(c)
	return len(c.URIs) == 1 && r.Identity == c.URIs[0].String() || r.SPKI == hex.EncodeToString(key[:]) ||
		lineage.Same(r.Issuer, r.Serial, c.Issuer.String(), identity.SerialText(c.SerialNumber))
}
