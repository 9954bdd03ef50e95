package dev

import (
	"context"
	"crypto/x509"
	"net"
	"os"
	"path/filepath"
	"slices"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/renew"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// issueIfDue issues a certificate unless the existing one has a third of its lifetime left, and names all hosts.
func issueIfDue(authority *ca.Authority, r ca.Request, f renew.Files) error {
	if pair, err := identity.LoadPair(f.Cert, f.Key); err == nil && !renew.IsDue(pair.Leaf) && hasHosts(pair.Leaf, r) {
		return nil
	}
	issued, err := authority.Issue(r)
	if err != nil {
		return err
	}
	return f.Write(issued.CertPEM, issued.KeyPEM)
}

// hasHosts reports whether a certificate is valid for all names and addresses of a request.
func hasHosts(leaf *x509.Certificate, r ca.Request) bool {
	lacksName := func(name string) bool { return leaf.VerifyHostname(name) != nil }
	lacksIP := func(ip net.IP) bool { return lacksName(ip.String()) }
	return !slices.ContainsFunc(r.DNS, lacksName) && !slices.ContainsFunc(r.IPs, lacksIP)
}

// renewClient keeps the developer's certificate valid. The brokers renew their own.
func (f *Files) renewClient(context.Context) error {
	err := issueIfDue(f.authority, ca.Request{Name: clientName, TTL: certificateTTL},
		renew.Files{Cert: f.ClientCert, Key: f.ClientKey})
	if err != nil || f.shared == nil {
		return err
	}
	return f.shared.write(f)
}

// startRenewal gives the brokers the issuing key, and renews the developer's certificate until stop is called.
func (f *Files) startRenewal(ctx context.Context, a *cli.App) (stop func(), err error) {
	pki := filepath.Dir(f.Roots)
	f.Issuer, f.Passphrase = filepath.Join(pki, "issuer.pem"), filepath.Join(pki, "passphrase")
	if _, err := os.Stat(f.Issuer); err != nil {
		if err := f.authority.ExportFile(f.Issuer, f.Passphrase); err != nil {
			return nil, err
		}
	}
	return tick.Start(ctx, func(ctx context.Context) {
		renew.Run(ctx, f.ClientCert, f.renewClient,
			func(err error) { a.Infof("%s was not renewed: %v", f.ClientCert, err) })
	}), nil
}
