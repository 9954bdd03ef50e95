package cert

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/renew"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

const tokenFileUsage = "`file` with an OIDC token of the platform, such as a pod's or a CI job's; needs --ca"

// exchanger gets certificates for an OIDC token, and keeps them in a folder. The folder also gets a copy of the CA file
// and a context, so a program needs nothing else.
type exchanger struct {
	app   *cli.App
	files renew.Files
	roots string // the copy of the CA file

	brokers client.Options // how to reach them with the token
}

func newExchanger(a *cli.App, files renew.Files, tokenFile string) (*exchanger, error) {
	o, err := optionsFor(a, files, "")
	if err != nil {
		return nil, err
	}

	o.CertFile, o.KeyFile = "", ""
	o.TokenFile = tokenFile
	return &exchanger{app: a, files: files, roots: filepath.Join(filepath.Dir(files.Cert), ca.RootsFile), brokers: o}, nil
}

// dropsRoots reports whether the folder has a root that the credentials lack. Other certificates may need it. The CA
// file alone cannot tell: a run that was interrupted may have left a root that came from the brokers.
func (e *exchanger) dropsRoots(c *identity.Credentials) bool {
	present, _ := identity.ReadCertificates(e.roots)
	given, _ := identity.ParseCertificates("", c.CAPEM)

	return slices.ContainsFunc(present, func(root *x509.Certificate) bool {
		return !slices.ContainsFunc(given, root.Equal)
	})
}

// hasCertificate reports whether the folder already has a certificate for an OIDC token. Its roots then belong to that.
func (e *exchanger) hasCertificate() bool {
	chain, err := identity.ReadCertificates(e.files.Cert)
	return err == nil && identity.ExchangeMark(chain[0]) != ""
}

// enroll gets one certificate. With keepRoots, it fails rather than remove a root from the folder.
func (e *exchanger) enroll(ctx context.Context, keepRoots bool) (err error) {
	ctx, cancel := e.app.SlowRequest(ctx)
	defer cancel()

	// The provider's first report, good or bad, ends the watch.
	e.brokers.Identity().Provider.Watch(ctx, func(c *identity.Credentials, failure error) {
		cancel()

		switch {
		case failure != nil:
			err = failure
		case keepRoots && e.dropsRoots(c):
			err = cli.UsageError("%s has other roots than --ca; choose another --dir, or use --force to replace it", e.roots)
		default:
			_, err = e.store(c)
		}
	})
	return err
}

// runAgent keeps the files current until ctx ends. It returns early only for a mistake in its arguments.
func (e *exchanger) runAgent(ctx context.Context, f agentFlags) (err error) {
	if err := e.prepareAgent(f); err != nil {
		return err
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	started := false   // there was a certificate
	announced := false // --pem and --exec have been done for the present files
	e.brokers.CheckCAInterval = f.interval

	// The provider repeats its credentials after each check, so a step that has failed is tried again.
	e.brokers.Identity().Provider.Watch(ctx, func(c *identity.Credentials, failure error) {
		if !started && errors.Is(failure, client.ErrOptions) {
			err = failure
			cancel()
			return
		}
		if failure != nil {
			if ctx.Err() == nil {
				e.app.Warnf("%s: %v; trying again", e.files.Cert, failure)
			}
			return
		}

		if !started && !e.hasCertificate() && e.dropsRoots(c) {
			err = cli.UsageError("cert agent: %s has other roots than --ca; choose another folder, or delete it", e.roots)
			cancel()
			return
		}

		started = true
		changed, failure := e.store(c)
		announced = announced && !changed
		if failure == nil && !announced {
			failure = f.announce(ctx, e.app, e.files)
			announced = failure == nil
		}
		if failure != nil {
			e.app.Warnf("%s: %v; trying again", e.files.Cert, failure)
		}
	})
	return err
}

// prepareAgent checks the agent's flags, and creates the folder.
func (e *exchanger) prepareAgent(f agentFlags) error {
	if f.overwrites(e.files.Cert, e.files.Key, e.roots, e.brokers.CAFile, e.brokers.TokenFile) {
		return errPEMFile
	}

	if err := e.checkReplaceable(); err != nil {
		return err
	}

	cli.SetUmask()
	return safefile.MkdirPrivate(filepath.Dir(e.files.Cert))
}

// checkReplaceable returns an error if the agent would overwrite anything but a certificate for an OIDC token and its
// key. Only those can be got again.
func (e *exchanger) checkReplaceable() error {
	if e.files.Cert == e.files.Key || filepath.Clean(e.files.Cert) == e.roots {
		return cli.UsageError("cert agent: the agent needs %s for the key or the roots; name another file, such as "+
			"tls.crt", e.files.Cert)
	}
	if e.hasCertificate() {
		return nil
	}

	for _, file := range []string{e.files.Cert, e.files.Key} {
		if info, err := os.Stat(file); err == nil && (info.IsDir() || info.Size() > 0) {
			return cli.UsageError("cert agent: %s exists, and does not belong to a certificate for an OIDC token; name "+
				"another file, or delete it", file)
		}
	}
	return nil
}

// store writes the files that differ from the credentials. The certificate comes last, so a program that waits for it
// finds all the others.
func (e *exchanger) store(c *identity.Credentials) (changed bool, err error) {
	differs := func(file string, text []byte) bool {
		old, err := safefile.ReadFile(file)
		return err != nil || !bytes.Equal(old, text)
	}

	// If the folder has the CA file itself, somebody else writes it.
	if differs(e.roots, c.CAPEM) && !cli.SameFile(e.roots, e.brokers.CAFile) {
		if err := renew.ReplaceRoots(e.roots, c.CAPEM); err != nil {
			return false, err
		}
		changed = true
	}

	if !differs(e.files.Cert, c.CertPEM) && e.files.HasKeyOf(c.CertPEM) {
		return changed, nil
	}

	saved := e.brokers
	saved.CertFile, saved.KeyFile, saved.CAFile = e.files.Cert, e.files.Key, e.roots
	name := strings.TrimSuffix(filepath.Base(e.files.Key), ".key")
	if err := saveContext(filepath.Dir(e.files.Cert), name, saved); err != nil {
		return changed, fmt.Errorf("save the connection settings (the context): %w", err)
	}

	if err := e.files.Write(c.CertPEM, c.KeyPEM); err != nil {
		return true, err
	}
	return true, printFiles(e.app, e.files, e.roots)
}
