package kubernetes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/renew"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// The files that `waxwing pki export` writes for issuing nodes.
const issuerFile, passphraseFile = "issuer.pem", "passphrase"

// secrets keeps a CA in Secrets:
//
//	PREFIX-root         the folder of `waxwing pki init`. No pod mounts it, and the operator may take it away.
//	PREFIX-issuer       that folder without root.key, and the files of `waxwing pki export`
//	PREFIX-client-NAME  tls.crt, tls.key and ca.crt, as cert-manager names them
//
// Each is written in one step and only from the one above it, so an interrupted update can be repeated.
type secrets struct {
	*api
	prefix string

	// create allows creating a CA if there is none. In a running cluster, a new CA would lock out all nodes and clients.
	create bool

	hosts ca.Hosts // the brokers' hosts, which become the name constraints of a new CA
	infof func(format string, values ...any)

	namespaces []string // each gets the roots in a ConfigMap
}

// update creates the missing Secrets, and replaces client certificates that are due for renewal or from another CA.
// Then it copies the roots to the namespaces. If only that fails, the error wraps errRootsNotCopied.
func (s secrets) update(ctx context.Context, trustDomain string, clients []string) error {
	dir, err := os.MkdirTemp("", "pki")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	authority, err := s.load(ctx, "issuer", trustDomain, dir)
	if errors.Is(err, errNotFound) {
		if !s.create {
			return fmt.Errorf("secret %s-issuer is missing; create it from the CA directory (docs/operations/kubernetes.md)",
				s.prefix)
		}
		authority, err = s.createIssuer(ctx, trustDomain, dir)
	}
	if err != nil {
		return err
	}

	for _, name := range clients {
		if err := s.updateClient(ctx, authority, name); err != nil {
			return err
		}
	}
	return s.copyRoots(ctx, authority)
}

var errRootsNotCopied = errors.New("its pods will not follow a change of the root; mend that, or take it out of " +
	"certificates.namespaces")

// copyRoots writes the ConfigMap PREFIX.NAMESPACE-roots into each namespace. The name has this job's namespace, because
// a service may use several clusters. A tenant controls its namespace, so an error there must not hold up the others.
func (s secrets) copyRoots(ctx context.Context, authority *ca.Authority) (failures error) {
	name := s.prefix + "." + s.namespace + "-roots"
	files := map[string]string{"ca.crt": string(authority.RootsPEM())}

	for _, namespace := range s.namespaces {
		if err := s.in(namespace).putConfigMap(ctx, name, files); err != nil {
			failures = errors.Join(failures, fmt.Errorf("namespace %s: %w; %w", namespace, err, errRootsNotCopied))
		}
	}
	return failures
}

// load copies a Secret to dir, and opens the CA there.
func (s secrets) load(ctx context.Context, suffix, trustDomain, dir string) (*ca.Authority, error) {
	name := s.prefix + "-" + suffix
	files, err := s.secret(ctx, name)
	if err != nil {
		return nil, err
	}

	for file, text := range files {
		if err := safefile.WriteFile(filepath.Join(dir, filepath.Base(file)), text, 0o600); err != nil {
			return nil, err
		}
	}

	authority, err := ca.Open(dir)
	if err != nil {
		return nil, fmt.Errorf("secret %s: %w", name, err)
	}
	if authority.TrustDomain != trustDomain {
		return nil, fmt.Errorf("secret %s has a CA for %s, not for %s; set trustDomain to that, or delete the release "+
			"with its secrets and volumes", name, authority.TrustDomain, trustDomain)
	}

	// Fail here, before an upgrade stops a pod that could not start again with these hosts.
	if err := authority.CheckHosts(s.hosts); err != nil {
		return nil, fmt.Errorf("secret %s: %w (docs/operations/kubernetes.md)", name, err)
	}
	return authority, nil
}

// store copies the named files of dir to a Secret, together with the files that every CA has. The root's Secret is
// immutable: if two jobs create a root at the same time, one of them fails.
func (s secrets) store(ctx context.Context, suffix, dir string, names ...string) (err error) {
	files := map[string][]byte{}
	for _, name := range append(names, ca.RootsFile, ca.CertFile, ca.KeyFile, ca.MetaFile) {
		if files[name], err = safefile.ReadFile(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	s.infof("creating secret %s-%s", s.prefix, suffix)
	return s.putSecret(ctx, s.prefix+"-"+suffix, files, suffix == "root")
}

// createIssuer creates the issuer's Secret from the root's. It creates a root first, unless there is one.
func (s secrets) createIssuer(ctx context.Context, trustDomain, dir string) (*ca.Authority, error) {
	authority, err := s.load(ctx, "root", trustDomain, dir)
	if errors.Is(err, errNotFound) {
		if authority, err = ca.Init(dir, trustDomain, s.hosts...); err == nil {
			err = s.store(ctx, "root", dir, ca.RootKeyFile)
		}
	}

	if err == nil {
		err = authority.ExportFile(filepath.Join(dir, issuerFile), filepath.Join(dir, passphraseFile))
	}
	if err != nil {
		return nil, err
	}
	return authority, s.store(ctx, "issuer", dir, issuerFile, passphraseFile)
}

func (s secrets) updateClient(ctx context.Context, authority *ca.Authority, client string) error {
	name := s.prefix + "-client-" + client
	files, err := s.secret(ctx, name)
	if err != nil && !errors.Is(err, errNotFound) {
		return err
	}

	// Keep a certificate that is not due yet, is from the current CA, and comes with the current roots.
	chain, err := identity.ParseCertificates(name, files["tls.crt"])
	if err == nil && !renew.IsDue(chain[0]) && chain[0].CheckSignatureFrom(authority.Issuer()) == nil &&
		bytes.Equal(files["ca.crt"], authority.RootsPEM()) {
		return nil
	}

	issued, err := authority.Issue(ca.Request{Name: client})
	if err != nil {
		return err
	}

	s.infof("issuing %s into secret %s, serial %s", issued.ID, name, identity.SerialText(issued.Leaf.SerialNumber))
	files = map[string][]byte{"tls.crt": issued.CertPEM, "tls.key": issued.KeyPEM, "ca.crt": authority.RootsPEM()}
	return s.putSecret(ctx, name, files, false)
}
