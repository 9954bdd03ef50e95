package cert

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"math/big"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/renewalchain"
	"github.com/waxwing-mq/waxwing/protocol"
)

// certRevocation is one run of `waxwing cert revoke`.
type certRevocation struct {
	how         *revokeOptions
	pki, serial string
	offline     bool
}

func newCertRevoke(a *cli.App) *cobra.Command {
	var r certRevocation
	c := &cobra.Command{
		Use:   "revoke [FILE]",
		Short: "Revoke a certificate in the cluster and, with --pki, in the CA's revocation list",
		Long: `Revoke a certificate in the cluster, together with its earlier and later renewals. Identify the
certificate by its file, or by the serial number shown by 'waxwing cert ls'. Requires the 'admin'
permission.

With --pki, the certificate is then also added to the CA's certificate revocation list (CRL),
crl.pem. With both --pki and --offline, only the CRL is updated, and brokers accept the certificate
until they load the CRL through tls.crl.`,
		Args: cli.Args(cobra.MaximumNArgs(1)),
		RunE: func(c *cobra.Command, files []string) error { return r.run(c.Context(), a, files) },
	}

	r.how = addRevokeOptions(c)
	c.Flags().StringVar(&r.pki, "pki", "", "CA directory; also add the certificate to its revocation list")
	c.Flags().BoolVar(&r.offline, "offline", false,
		"with --pki: update only the CA's revocation list, without contacting a broker")
	c.Flags().StringVar(&r.serial, "serial", "", "serial number, hexadecimal")
	return c
}

func (r *certRevocation) run(ctx context.Context, a *cli.App, files []string) error {
	switch {
	case r.offline && r.pki == "":
		return cli.UsageError("cert revoke: --offline needs --pki")
	case r.offline && *r.how != (revokeOptions{}):
		return cli.UsageError("cert revoke: --offline cannot be combined with --force, --descendants, " +
			"--keep-descendants, --since or --dry-run")
	}

	number, leaf, err := serialOf(files, r.serial)
	if err != nil {
		return cli.UsageError("cert revoke: %w", err)
	}

	r.how.leaf = leaf
	entry := admin.Revocation{Serial: identity.SerialText(number)}
	if leaf != nil {
		entry.Issuer = leaf.Issuer.String()
	}

	find := func(ctx context.Context, c *client.Client) (admin.Revocation, error) {
		return withIssuer(ctx, c, entry)
	}
	if r.pki == "" {
		_, err := r.how.run(ctx, a, find)
		return err
	}

	authority, err := openIssuerOf(r.pki, &entry)
	if err != nil {
		return err
	}
	if r.offline {
		return r.addToCRL(a, authority, []*big.Int{number})
	}

	// The brokers come first, because they refuse a revocation that would lock everybody out. A CRL cannot be taken back.
	entry.Issuer = authority.Issuer().Subject.String()
	done, err := r.how.run(ctx, a, find)
	switch {
	case r.how.DryRun:
		return err
	case done == nil:
		return fmt.Errorf("%w; the CA's list is unchanged; to change only that list, add --offline", err)
	}

	numbers := []*big.Int{number}
	for _, c := range done.Certificates {
		descendant, isNumber := new(big.Int).SetString(c.Serial, 16)
		if r.how.Descendants && isNumber && c.Issuer == entry.Issuer {
			numbers = append(numbers, descendant)
		}
	}
	return errors.Join(err, r.addToCRL(a, authority, numbers))
}

func (r *certRevocation) addToCRL(a *cli.App, authority *ca.Authority, numbers []*big.Int) error {
	if err := authority.Revoke(numbers...); err != nil {
		return err
	}

	for _, number := range numbers {
		a.Infof("added serial %s to the revocation list %s", identity.SerialText(number), filepath.Join(r.pki, ca.CRLFile))
	}
	if r.offline {
		a.Warnf("brokers accept the certificate until they load this file as tls.crl")
	}
	return nil
}

// openIssuerOf opens the CA in a directory, and fails unless its revocation list can revoke a certificate. The entry's
// issuer is empty if the user has given only a serial number.
func openIssuerOf(pki string, entry *admin.Revocation) (*ca.Authority, error) {
	authority, err := ca.Open(pki)
	if err != nil {
		return nil, cli.UsageError("%w", err)
	}

	// Only the current CA signs the list. A bare serial number is refused, too, while the directory has a former CA,
	// because the certificate might be from that one.
	issuer := entry.Issuer
	former := func(f ca.Former) bool { return issuer == "" || issuer == f.Subject.String() }
	switch {
	case slices.ContainsFunc(authority.Former(), former):
		return nil, cli.UsageError("cert revoke: the list cannot revoke certificates of a replaced CA; name the file of " +
			"one from the new CA, or leave out --pki")
	case issuer != "" && issuer != authority.Issuer().Subject.String():
		return nil, cli.UsageError("cert revoke: the certificate is from %s, not from the CA in %s; leave out --pki", issuer,
			pki)
	case issuer == "" && !renewalchain.IsWaxwingSerial(entry.Serial):
		return nil, cli.UsageError("cert revoke: the CA in %s issues no such serial number; name the certificate's file", pki)
	}
	return authority, nil
}

// serialOf returns the serial number that the arguments name, and its certificate if they name a file.
func serialOf(files []string, serial string) (number *big.Int, leaf *x509.Certificate, err error) {
	if (len(files) == 0) == (serial == "") {
		return nil, nil, fmt.Errorf("either a certificate file or --serial is required")
	}

	if serial != "" {
		if number, ok := new(big.Int).SetString(protocol.SerialDigits(serial), 16); ok {
			return number, nil, nil
		}
		return nil, nil, fmt.Errorf("--serial %q is not a hexadecimal number", serial)
	}

	chain, err := identity.ReadCertificates(files[0])
	if err != nil {
		return nil, nil, err
	}
	return chain[0].SerialNumber, chain[0], nil
}

// withIssuer fills in the issuer of a revocation that has only a serial number. It looks the number up in the brokers'
// list of certificates.
func withIssuer(ctx context.Context, c *client.Client, r admin.Revocation) (admin.Revocation, error) {
	if r.Issuer != "" {
		return r, nil
	}

	list, err := client.Collect(admin.New(c).Certificates().List(ctx))
	if err != nil {
		return r, err
	}

	i := slices.IndexFunc(list, func(c admin.Certificate) bool { return c.Serial == r.Serial })
	if i < 0 {
		return r, &cli.ExitError{Code: cli.ExitNotFound, Err: fmt.Errorf("'waxwing cert ls' has no certificate with "+
			"serial %s; revoke others with 'waxwing revoke add --serial SERIAL --issuer NAME'", r.Serial)}
	}

	r.Issuer = list[i].Issuer
	return r, nil
}
