package cert

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/renew"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

const tokenFileUsage = "`file` containing an OIDC token issued to a pod, CI job or other workload; requires --ca"

// exchanger gets certificates for an OIDC token, and keeps them in a folder. The folder also gets a copy of the CA file
// and a context, so a program needs nothing else.
type exchanger struct {
	app   *cli.App
	files renew.Files
	roots string // the copy of the CA file

	brokers client.Options // how to reach them with the token
	tokens  renew.Exchanger

	keepRoots bool // the folder's roots may belong to other certificates, so the first exchange must remove none
}

var errOtherRoots = errors.New("has other roots than --ca")

// noCheck is the check interval of a certificate that nothing replaces. It is longer than any lifetime, so the brokers
// count the certificate's CA as in use until it expires.
const noCheck = time.Duration(math.MaxInt64)

func newExchanger(a *cli.App, files renew.Files, tokenFile string, checkInterval time.Duration) (*exchanger, error) {
	o, err := optionsFor(a, files, "")
	if err != nil {
		return nil, err
	}

	o.CertFile, o.KeyFile = "", ""
	o.TokenFile = tokenFile
	o.CheckCAInterval = checkInterval
	return &exchanger{app: a, files: files, roots: filepath.Join(filepath.Dir(files.Cert), ca.RootsFile), brokers: o,
		tokens: o.Identity().Provider.(renew.Exchanger)}, nil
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

// replace gets a certificate for the token, and stores it.
func (e *exchanger) replace(ctx context.Context) error { return e.afterStep(e.tokens.Replace(ctx)) }

// check follows the brokers' CA and the CA file. It also repeats a write that has failed.
func (e *exchanger) check(ctx context.Context) error { return e.afterStep(e.tokens.Check(ctx)) }

// afterStep stores the newest credentials, which may have changed even if the step has failed.
func (e *exchanger) afterStep(stepErr error) error {
	c := e.tokens.Credentials()
	if c == nil {
		return stepErr
	}

	if e.keepRoots && e.dropsRoots(c) {
		return fmt.Errorf("%s %w", e.roots, errOtherRoots)
	}
	e.keepRoots = false

	// The brokers judge the certificate by their own clocks, so it works.
	if errors.Is(stepErr, renew.ErrClock) {
		e.app.Warnf("warning: %s: %v", e.files.Cert, stepErr)
		stepErr = nil
	}
	return errors.Join(e.store(c), stepErr)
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
func (e *exchanger) store(c *identity.Credentials) error {
	differs := func(file string, text []byte) bool {
		old, err := safefile.ReadFile(file)
		return err != nil || !bytes.Equal(old, text)
	}

	// If the folder has the CA file itself, somebody else writes it.
	if differs(e.roots, c.CAPEM) && !cli.SameFile(e.roots, e.brokers.CAFile) {
		if err := renew.ReplaceRoots(e.roots, c.CAPEM); err != nil {
			return err
		}
	}

	if !differs(e.files.Cert, c.CertPEM) && e.files.HasKeyOf(c.CertPEM) {
		return nil
	}

	saved := e.brokers
	saved.CertFile, saved.KeyFile, saved.CAFile = e.files.Cert, e.files.Key, e.roots
	name := strings.TrimSuffix(filepath.Base(e.files.Key), ".key")
	if err := saveContext(filepath.Dir(e.files.Cert), name, saved); err != nil {
		return fmt.Errorf("save the connection settings (the context): %w", err)
	}

	if err := e.files.Write(c.CertPEM, c.KeyPEM); err != nil {
		return err
	}
	return printFiles(e.app, e.files, e.roots)
}
