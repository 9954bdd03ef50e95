package ca

import (
	"cmp"
	"crypto"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/internal/secret"
)

// Former is an issuing CA that Rotate has replaced, until Retire.
type Former struct {
	*x509.Certificate
	Stolen time.Time // when its key may have been stolen; if set, its signature is not enough for a renewal
}

// Types of the PEM blocks of former CAs. They are not CERTIFICATE, so that no tool takes them for a chain.
const (
	formerBlock = "WAXWING FORMER CA"
	stolenBlock = "WAXWING STOLEN CA"
	sinceHeader = "Since" // the header of a stolenBlock that holds Former.Stolen
)

func formerPEM(list []Former) (text []byte) {
	for _, f := range list {
		block := &pem.Block{Type: formerBlock, Bytes: f.Raw}
		if !f.Stolen.IsZero() {
			block.Type = stolenBlock
			block.Headers = map[string]string{sinceHeader: f.Stolen.UTC().Format(time.RFC3339Nano)}
		}
		text = append(text, pem.EncodeToMemory(block)...)
	}
	return text
}

// parseChain reads what chainPEM returns.
func (a *Authority) parseChain(where string, text []byte) error {
	chain, err := identity.ParseCertificates(where, text)
	if err != nil {
		return err
	}

	a.setChain(chain)

	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == formerBlock || block.Type == stolenBlock {
			var f Former
			f.Certificate, err = x509.ParseCertificate(block.Bytes)
			if err == nil && block.Type == stolenBlock {
				f.Stolen, err = time.Parse(time.RFC3339Nano, block.Headers[sinceHeader])
			}
			if err != nil {
				return fmt.Errorf("%s: former CA: %w; restore the file from a copy", where, err)
			}
			a.former = append(a.former, f)
		}
	}

	return nil
}

// chainPEM is ca.crt, and the public part of an issuer file.
func (a *Authority) chainPEM() []byte {
	return append(identity.CertificatesPEM(a.Chain()...), formerPEM(a.former)...)
}

// Chain returns the certificates that follow a leaf. While the root changes, the issuing CA has one from each root, the
// oldest first, so that peers accept its leaves whichever root they trust.
func (a *Authority) Chain() []*x509.Certificate { return append(slices.Clone(a.cross), a.issuing) }

// setChain is the reverse of Chain.
func (a *Authority) setChain(chain []*x509.Certificate) {
	a.cross = chain[:len(chain)-1]
	a.issuing = chain[len(chain)-1]
}

// Root returns the newest root. It is nil after Import.
func (a *Authority) Root() *x509.Certificate { return a.root }

// Former returns the replaced issuing CAs. The result is read-only.
func (a *Authority) Former() []Former { return a.former }

// Stolen returns the earliest time at which the key of a former CA may have been stolen, or zero.
func (a *Authority) Stolen() (since time.Time) {
	for _, f := range a.former {
		since = earlier(since, f.Stolen)
	}
	return since
}

// earlier returns the earlier of two times. The zero time means never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// OldRoots returns the replaced roots. There are none after Import.
func (a *Authority) OldRoots() []*x509.Certificate { return a.oldRoots }

// Adopt returns a copy of the authority that renews the certificates of these CAs instead of those of its former ones.
func (a *Authority) Adopt(issuers ...*x509.Certificate) *Authority {
	adopting := *a
	adopting.former = nil
	for _, c := range issuers {
		adopting.former = append(adopting.former, Former{Certificate: c})
	}
	return &adopting
}

// checkOrigin returns an error unless old was signed by the issuing CA, or by a former one whose key was not stolen.
func (a *Authority) checkOrigin(old *x509.Certificate) error {
	list := append([]Former{{Certificate: a.issuing}}, a.former...)
	i := slices.IndexFunc(list, func(f Former) bool { return old.CheckSignatureFrom(f.Certificate) == nil })
	switch {
	case i < 0:
		return fmt.Errorf("this CA (%s) did not issue it; renew it at its own CA", a.issuing.Subject)
	case !list[i].Stolen.IsZero():
		return fmt.Errorf("the key of its CA (%s) was compromised, so it may be forged; get a new one with 'waxwing cert "+
			"enroll' or 'waxwing cert issue'", old.Issuer)
	}
	return nil
}

// Rotation says what Rotate replaces.
type Rotation struct {
	RootKeyFile string    // default: root.key in the folder
	Root        bool      // also replace the root; its key is appended to RootKeyFile
	Stolen      time.Time // when the keys of the issuing CAs so far may have been stolen; zero = no theft

	Hosts     Hosts // the name constraints of the new issuing CA; default: the same as before
	DropHosts bool  // Hosts may leave out hosts that were permitted before
	AnyHost   bool  // in place of Hosts: no name constraints on hosts

	URIConstraint bool // with Root: see Options; without Root, the issuing CA has the constraint if the root has it
}

// Rotate replaces the issuing CA of a folder. It needs the root's key and roots.crt, and ca.crt only to keep its
// hosts, to check a revocation list or to note a theft. It removes no root. After a crash it can be repeated.
func Rotate(dir string, o Rotation) (*Authority, error) {
	a := &Authority{dir: dir}
	if err := a.rotate(o); err != nil {
		return nil, fmt.Errorf("rotate CA: %w", err)
	}
	return Open(dir)
}

// rotate makes a new issuing CA, and a new root if o.Root is set, and saves them (docs/internals/identity.md).
func (a *Authority) rotate(o Rotation) error {
	keyFile := a.rootKeyFile(o.RootKeyFile)
	roots, err := readSigners(a.path(RootsFile), keyFile)
	if err != nil {
		return err
	}

	newest := roots[len(roots)-1].cert
	a.TrustDomain = trustDomainOf(newest)

	// Nodes recognise the newer CA by the start of its validity, so the new one must start after this time.
	after := newest.NotBefore

	// The current issuing CA becomes a former one.
	switch err := a.loadChain(); {
	case errors.Is(err, os.ErrNotExist) && !o.Stolen.IsZero():
		// The time of the theft is stored with the former CA's certificate, so it cannot be recorded without that.
		return fmt.Errorf("--stolen needs the certificate of the compromised CA: copy it to %s from a node's certificate "+
			"file, where it follows the node's own", a.path(CertFile))
	case errors.Is(err, os.ErrNotExist): // the issuing CA is lost, and the root's key is enough to replace it
	case err != nil:
		return err
	case newest.NotBefore.Before(a.root.NotBefore):
		return fmt.Errorf("%s lacks the key of the newest root (%s); use the latest copy", keyFile, a.root.Subject)
	default:
		a.former = append(a.former, Former{Certificate: a.issuing})
		after = a.issuing.NotBefore
	}

	// The new CA will sign the entries of the revocation list again, so check them before anything is changed.
	if _, _, err := a.readCRL(); err != nil {
		return err
	}

	// A theft applies to all former CAs. If one was reported stolen before, the earlier time counts.
	for i := range a.former {
		a.former[i].Stolen = earlier(a.former[i].Stolen, o.Stolen)
	}

	hosts, err := a.hostsAfter(o, newest)
	if err != nil {
		return err
	}
	if !o.Root {
		if err := checkRootsPermit(hosts, newest); err != nil {
			return err
		}
		o.URIConstraint = HasURIConstraint(newest)
	}

	template := a.caTemplate(o.URIConstraint, after)
	if o.Root {
		root, err := newRoot(template)
		if err != nil {
			return err
		}

		key, err := identity.KeyPEM(root.key)
		if err != nil {
			return err
		}

		// The key is saved first, so that an interrupted run leaves no trusted root without its key.
		if err := appendFile(keyFile, key, 0o600); err != nil {
			return err
		}
		if err := appendFile(a.path(RootsFile), identity.CertificatesPEM(root.cert), 0o644); err != nil {
			return err
		}
		roots = append(roots, root)
	}

	// Each unexpired root in the key file signs the new issuing CA, so peers may trust any of them.
	if err := a.newIssuing(template, hosts, roots); err != nil {
		return err
	}
	if err := a.saveIssuing(); err != nil {
		return err
	}

	// The new CA signs the revocation list again, so that the entries also cover the renewals that it issues.
	if _, err := os.Stat(a.path(CRLFile)); err == nil {
		return a.Revoke() // without serial numbers, this revokes nothing new
	}
	return nil
}

// hostsAfter returns the hosts of the next issuing CA. It neither drops a host nor lifts the limit unless o says so.
func (a *Authority) hostsAfter(o Rotation, root *x509.Certificate) (Hosts, error) {
	// A root of release 0.1.0 has the hosts of its issuing CA, so it can stand in for a lost one.
	before := a.issuing
	if before == nil && identity.TrustDomainsOf(root) == nil {
		before = root
	}

	switch {
	case o.AnyHost:
		return nil, nil
	case len(o.Hosts) == 0 && before == nil:
		return nil, fmt.Errorf("%s is missing, and it has the hosts that the CA may certify: copy it from the certificate "+
			"file of the newest node, where it follows the node's own, or set --host or --any-host", a.path(CertFile))
	case len(o.Hosts) == 0:
		return permittedBy(before), nil
	case o.DropHosts || before == nil:
		return o.Hosts, nil
	case permittedBy(before) == nil:
		return nil, errors.New("so far the CA permits any host, and a node that --host leaves out could not renew its " +
			"certificate; name the hosts of all nodes, and add --drop-hosts")
	}

	var next x509.Certificate
	o.Hosts.constrain(&next)
	if dropped := excluded(&next, permittedBy(before)); len(dropped) > 0 {
		return nil, fmt.Errorf("--host leaves out %s, so nodes with those names could not renew their certificates; to "+
			"add a host use 'waxwing pki add-host', or confirm with --drop-hosts", dropped)
	}
	return o.Hosts, nil
}

// rootKeyFile returns the file with the keys of the roots: the given one, or else that of the folder.
func (a *Authority) rootKeyFile(given string) string {
	return identity.ResolveLinks(cmp.Or(given, a.path(RootKeyFile)))
}

// signer is a CA with its key.
type signer struct {
	cert *x509.Certificate
	key  crypto.Signer
}

// readSigners returns the roots whose keys are in keyFile, the oldest first. There is at least one.
func readSigners(rootsFile, keyFile string) (list []signer, err error) {
	roots, rootsErr := identity.ReadCertificates(rootsFile)
	keys, err := safefile.ReadFile(keyFile)
	err = cmp.Or(secret.CheckFile(keyFile), err)
	if errors.Is(err, os.ErrNotExist) {
		err = fmt.Errorf("%w; this needs the root's key: name its file with --root-key", err)
	}
	if err := cmp.Or(rootsErr, err); err != nil {
		return nil, err
	}

	for block, rest := pem.Decode(keys); block != nil; block, rest = pem.Decode(rest) {
		i := slices.IndexFunc(roots, func(c *x509.Certificate) bool {
			return trustDomainOf(c) != "" && identity.IsPair(identity.CertificatesPEM(c), pem.EncodeToMemory(block))
		})
		if key, err := x509.ParsePKCS8PrivateKey(block.Bytes); err == nil && i >= 0 {
			list = append(list, signer{roots[i], key.(crypto.Signer)})
		}
	}

	if list == nil {
		return nil, fmt.Errorf("%s has no key of a root in %s; name the right file with --root-key", keyFile, rootsFile)
	}
	return list, nil
}

func appendFile(name string, more []byte, mode os.FileMode) error {
	text, err := safefile.ReadFile(name)
	if err != nil {
		return err
	}
	return WriteFile(name, slices.Concat(text, []byte("\n"), more), mode)
}

// newIssuing makes an issuing CA for the hosts, with a certificate from each root that has not expired.
func (a *Authority) newIssuing(template x509.Certificate, hosts Hosts, roots []signer) (err error) {
	hosts.constrain(&template)

	if a.key, err = newKey(); err != nil {
		return err
	}

	var chain []*x509.Certificate
	for _, root := range roots {
		if time.Now().After(root.cert.NotAfter) {
			continue
		}
		c, err := signCA(template, "issuing", issuingYears, 0, a.key, &root)
		if err != nil {
			return err
		}
		chain = append(chain, c)
	}

	if chain == nil {
		return errors.New("the root has expired; replace it with --root")
	}

	// roots is sorted by age, so the last certificate is from the newest root.
	a.setChain(chain)
	return nil
}

// RetiredPrefix and the subject of a CA are the reason with which its key is revoked before Retire.
const RetiredPrefix = "retired CA "

// Retire removes the former issuing CAs and the old roots from the folder, and keeps the roots in RetiredRootsFile.
// Revoke their keys at the brokers first.
func (a *Authority) Retire() error {
	roots, err := identity.ReadCertificates(a.path(RootsFile))
	if err != nil {
		return err
	}

	if err := a.keepOldRoots(); err != nil {
		return err
	}

	roots = slices.DeleteFunc(roots, func(c *x509.Certificate) bool { return slices.ContainsFunc(a.oldRoots, c.Equal) })
	if err := WriteFile(a.path(RootsFile), identity.CertificatesPEM(roots...), 0o644); err != nil {
		return err
	}

	a.cross = nil
	a.former = nil
	a.oldRoots = nil
	return WriteFile(a.path(CertFile), a.chainPEM(), 0o644)
}

func (a *Authority) path(name string) string { return filepath.Join(a.dir, name) }

// keepOldRoots adds the old roots to RetiredRootsFile.
func (a *Authority) keepOldRoots() error {
	if len(a.oldRoots) == 0 {
		return nil
	}

	kept, err := identity.ReadCertificates(a.path(RetiredRootsFile))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}

	for _, root := range a.oldRoots {
		if !slices.ContainsFunc(kept, root.Equal) {
			kept = append(kept, root)
		}
	}
	return WriteFile(a.path(RetiredRootsFile), identity.CertificatesPEM(kept...), 0o644)
}
