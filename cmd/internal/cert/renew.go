package cert

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/hex"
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
	"github.com/waxwing-mq/waxwing/identity/dname"
	"github.com/waxwing-mq/waxwing/identity/renew"
	"github.com/waxwing-mq/waxwing/identity/renewalchain"
	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/internal/secret"
)

func newCertRenew(a *cli.App) *cobra.Command {
	var pki, ttl string
	c := &cobra.Command{
		Use:   "renew [FILE]",
		Short: "Renew a certificate with a new key and the same identity",
		Long: `Replace a certificate and its key, keeping the same identity. Running clients and brokers reload the
new files. The key for NAME.crt is read from NAME.key, or from --key. Without FILE, your own
certificate is renewed.

By default, an issuing broker renews the certificate, up to 30 days after it has expired. The broker
is verified against the first available of --ca, the roots.crt next to FILE, and the context's CA
file. That file is then updated: the brokers' current root certificates are added, and retired ones
are removed.

With --pki, the CA in that directory renews the certificate instead, after checking the CA's
revocation list. If a context is selected or a server is specified, the command also checks the
cluster's revocations, which requires the 'admin' permission. Revoked certificates and certificates
of removed nodes are not renewed. If the brokers are unreachable, the command prints a warning and
proceeds, so that you can renew during an outage.`,
		Args: cli.Args(cobra.MaximumNArgs(1)),
		RunE: func(c *cobra.Command, files []string) error { return renewCert(c.Context(), a, files, pki, ttl) },
	}
	c.Flags().StringVar(&pki, "pki", "", "CA directory (default: renew through the brokers)")
	c.Flags().StringVar(&ttl, "ttl", "", "with --pki: lifetime (default: unchanged)")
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

var errRenewsFiles = cli.UsageError("a renewal replaces the certificate and the key; give their files, " +
	"not their PEM text")

// renewals checks the arguments of cert renew and cert agent. Without files it selects the caller's own certificate.
func renewals(a *cli.App, files []string, pki string, life time.Duration) (list []renewal, err error) {
	if len(files) == 0 {
		o, err := a.ClientOptions()
		if len(o.CertPEM)+len(o.KeyPEM) > 0 {
			return nil, errRenewsFiles
		}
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

		if secret.IsPEM(file) || secret.Recognised(r.files.Key) {
			return nil, errRenewsFiles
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
	old, err := safefile.ReadFile(r.files.Cert)
	if err := cmp.Or(err, safefile.Check(r.files.Key)); err != nil {
		return cli.UsageError("cert renew: %w", err)
	}

	// Certificates are public. The owner of the folder could put any there, and would get a key for its identity.
	if !r.files.HasKeyOf(old) {
		return cli.UsageError("cert renew: the key of %s is missing or wrong; if it is lost, use 'waxwing cert issue'",
			r.files.Cert)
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
	if err := r.checkNotRevoked(ctx, a, old); err != nil {
		return err
	}

	if roots := filepath.Join(filepath.Dir(r.files.Cert), ca.RootsFile); !missing(roots) {
		if err := renew.UpdateRoots(roots, authority.Roots(), nil); err != nil {
			return err
		}
	}
	return r.files.Write(issued.CertPEM, issued.KeyPEM)
}

// checkNotRevoked fails if the brokers have taken access away from a certificate. If they cannot be asked, it warns and
// succeeds: the caller has the CA's key, and may be repairing an outage.
func (r *renewal) checkNotRevoked(ctx context.Context, a *cli.App, text []byte) error {
	if target, err := a.ResolveTarget(); err != nil || target.Servers.Value == "" {
		return err
	}

	chain, err := identity.ParseCertificates(r.files.Cert, text)
	if err != nil {
		return cli.UsageError("cert renew: %w", err)
	}

	var refusal error
	err = a.WithClient(ctx, func(ctx context.Context, c *client.Client) (err error) {
		refusal, err = findRefusal(ctx, c, chain)
		return err
	})

	// A caller who may not read the list can still try a client's certificate. The client port refuses every node.
	if errors.Is(err, client.ErrDenied) && nodeOf(chain[0]) != "" {
		return fmt.Errorf("check whether the node is revoked or removed, which needs 'admin' and 'observe': %w", err)
	}

	_, unreachable := errors.AsType[*client.ConnectError](err)
	if err != nil && !unreachable && r.isRefusedAsRevoked(ctx) {
		refusal = ca.ErrRevoked
	}

	if refusal != nil {
		return &cli.ExitError{Code: cli.ExitDenied, Err: fmt.Errorf("renew certificate: %w", refusal)}
	}
	if err != nil {
		a.Warnf("note: could not check whether %s is revoked at the brokers: %v", r.files.Cert, err)
	}
	return nil
}

func (r *renewal) isRefusedAsRevoked(ctx context.Context) bool {
	c, err := client.Dial(ctx, r.brokers)
	if err == nil {
		_ = c.Close(ctx) // Nothing was sent.
	}
	return errors.Is(err, client.ErrRevoked)
}

// nodeOf returns the node that a certificate of Waxwing's CA is for, or "" for a client.
func nodeOf(c *x509.Certificate) string {
	for _, uri := range c.URIs {
		if id, err := identity.ParseID(uri.String(), uri.Host); err == nil {
			return id.Node
		}
	}
	return ""
}

// findRefusal returns why a chain may not be renewed, or nil.
func findRefusal(ctx context.Context, c *client.Client, chain []*x509.Certificate) (refusal, err error) {
	list, err := client.Collect(admin.New(c).Revocations().List(ctx))
	if err != nil {
		return nil, err
	}
	for _, r := range list {
		if slices.ContainsFunc(chain, func(c *x509.Certificate) bool { return revokes(&r, c) }) {
			return fmt.Errorf("%w: by %s at %s, %q; see: waxwing revoke ls", ca.ErrRevoked, r.By, cli.FormatTime(r.At),
				r.Reason), nil
		}
	}

	node := nodeOf(chain[0])
	if node == "" {
		return nil, nil
	}

	info, err := admin.New(c).Cluster().Status(ctx)
	for _, removed := range info.Removed {
		if removed.ID == node {
			return fmt.Errorf("node %s was removed from the cluster; join it again first", node), nil
		}
	}
	return nil, err
}

// revokes reports whether a revocation covers a certificate.
func revokes(r *admin.Revocation, c *x509.Certificate) bool {
	key := identity.SPKIHash(c)
	return len(c.URIs) == 1 && r.Identity == c.URIs[0].String() || r.SPKI == hex.EncodeToString(key[:]) ||
		renewalchain.Same(dname.Key(r.Issuer), r.Serial, dname.Key(c.Issuer.String()), identity.SerialText(c.SerialNumber))
}
