package ca

import (
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/renewalchain"
	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// Files of a CA folder.
const (
	RootsFile        = "roots.crt"         // hand this to clients and brokers
	RetiredRootsFile = "retired-roots.crt" // only for verifying older backups
	RootKeyFile      = "root.key"
	CertFile         = "ca.crt"
	KeyFile          = "ca.key"
	MetaFile         = "ca.json"
	CRLFile          = "crl.pem"
)

// Lifetimes.
const (
	rootYears    = 10
	issuingYears = 5
	TTLDefault   = 720 * time.Hour
)

// Authority issues certificates. Make one with New, Init or Open.
type Authority struct {
	TrustDomain string

	dir     string // "" = in memory
	root    *x509.Certificate
	issuing *x509.Certificate
	key     crypto.Signer // nil after OpenPublic
	rootKey crypto.Signer // nil once opened from a folder

	// These are set between Rotate and Retire.
	oldRoots []*x509.Certificate
	cross    []*x509.Certificate // certificates for the issuing CA's key, signed by oldRoots
	former   []Former

	imported [32]byte // hash of the issuer file and its passphrase
}

// meta is ca.json.
type meta struct {
	Version     int    `json:"version"`
	TrustDomain string `json:"trust_domain"`
}

const metaVersion = 1

// Options describe a new authority.
type Options struct {
	TrustDomain string
	Hosts       Hosts // the name constraints of the issuing CA; none = any host

	// URIConstraint also puts the trust domain into a name constraint of both CAs. Release 0.1.0 needs that in an issuer
	// file, but rustls refuses every certificate of such a CA.
	URIConstraint bool
}

// New makes an authority in memory. If there are hosts (see Hosts), name constraints limit its issuing CA to them.
func New(trustDomain string, hosts ...string) (*Authority, error) {
	return NewWith(Options{TrustDomain: trustDomain, Hosts: hosts})
}

// NewWith is New with all options.
func NewWith(o Options) (*Authority, error) {
	if err := cmp.Or(identity.CheckTrustDomain(o.TrustDomain), o.Hosts.Check()); err != nil {
		return nil, err
	}

	a := &Authority{TrustDomain: o.TrustDomain}
	template := a.caTemplate(o.URIConstraint, time.Time{})
	root, err := newRoot(template)
	if err != nil {
		return nil, err
	}

	a.root, a.rootKey = root.cert, root.key
	return a, a.newIssuing(template, o.Hosts, []signer{root})
}

// caTemplate returns what a root and its issuing CA have in common. Both name the trust domain. Their validity begins
// later than after, because nodes recognise the newer CA by its start.
func (a *Authority) caTemplate(uriConstraint bool, after time.Time) x509.Certificate {
	start := time.Now().Add(-identity.Backdate)
	if next := after.Add(time.Second); start.Before(next) {
		start = next
	}

	suffix := strings.ToLower(rand.Text()[:8]) // gives each CA of a trust domain a different name
	template := x509.Certificate{
		Subject: pkix.Name{
			Organization:       []string{"Waxwing"},
			OrganizationalUnit: []string{identity.TrustDomainPrefix + a.TrustDomain},
			CommonName:         suffix, // signCA completes it
		},
		NotBefore:             start,
		IsCA:                  true,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,

		PermittedDNSDomainsCritical: true, // despite its name, this applies to all name constraints
	}
	if uriConstraint {
		template.PermittedURIDomains = []string{a.TrustDomain}
	}
	return template
}

// trustDomainOf returns the trust domain of a CA of this package, and "" for any other. A CA of release 0.1.0 has it
// only in its name constraint.
func trustDomainOf(c *x509.Certificate) string {
	domains := identity.TrustDomainsOf(c)
	if len(domains) == 0 {
		domains = c.PermittedURIDomains
	}
	if len(domains) != 1 {
		return ""
	}
	return domains[0]
}

// HasURIConstraint reports whether a CA has a name constraint on URIs (see Options.URIConstraint).
func HasURIConstraint(c *x509.Certificate) bool {
	return len(c.PermittedURIDomains)+len(c.ExcludedURIDomains) > 0
}

func newKey() (crypto.Signer, error) { return ecdsa.GenerateKey(elliptic.P256(), rand.Reader) }

func newRoot(template x509.Certificate) (root signer, err error) {
	if root.key, err = newKey(); err == nil {
		root.cert, err = signCA(template, "root", rootYears, 1, root.key, nil)
	}
	return root, err
}

// signCA makes the certificate of a CA from the template c. parent signs it; with a nil parent it is self-signed. It
// does not outlive its parent.
func signCA(c x509.Certificate, kind string, years, pathLen int, key crypto.Signer,
	parent *signer) (*x509.Certificate, error) {
	c.Subject.CommonName = trustDomainOf(&c) + " " + kind + " " + c.Subject.CommonName
	c.SerialNumber = renewalchain.NextSerial(nil)
	c.NotAfter = c.NotBefore.Add(identity.Backdate).AddDate(years, 0, 0)
	c.MaxPathLen = pathLen
	c.MaxPathLenZero = pathLen == 0

	if parent == nil {
		parent = &signer{&c, key}
	}
	if c.NotAfter.After(parent.cert.NotAfter) {
		c.NotAfter = parent.cert.NotAfter
	}
	return sign(&c, parent.cert, key.Public(), parent.key)
}

// sign makes a certificate and parses it.
func sign(template, parent *x509.Certificate, public crypto.PublicKey, key crypto.Signer) (*x509.Certificate, error) {
	der, err := x509.CreateCertificate(rand.Reader, template, parent, public, key)
	if err != nil {
		return nil, fmt.Errorf("sign certificate: %w", err)
	}
	return x509.ParseCertificate(der)
}

// Init creates an authority in a folder that does not contain one. hosts are as for New.
func Init(dir, trustDomain string, hosts ...string) (*Authority, error) {
	return InitWith(dir, Options{TrustDomain: trustDomain, Hosts: hosts})
}

// InitWith is Init with all options.
func InitWith(dir string, o Options) (*Authority, error) {
	a, err := NewWith(o)
	if err != nil {
		return nil, fmt.Errorf("init CA: %w", err)
	}
	if _, err := os.Stat(filepath.Join(dir, MetaFile)); err == nil {
		return nil, fmt.Errorf("init CA: %s holds a CA already; use it, or choose another directory", dir)
	}
	if err := safefile.MkdirPrivate(dir); err != nil {
		return nil, fmt.Errorf("init CA: %w", err)
	}

	a.dir = dir
	if err := a.save(); err != nil {
		return nil, fmt.Errorf("init CA: %w", err)
	}
	return a, nil
}

// save writes every file.
func (a *Authority) save() error {
	rootKey, err := identity.KeyPEM(a.rootKey)
	if err != nil {
		return err
	}

	if err := WriteFile(a.path(RootKeyFile), rootKey, 0o600); err != nil {
		return err
	}
	if err := WriteFile(a.path(RootsFile), a.RootsPEM(), 0o644); err != nil {
		return err
	}
	return a.saveIssuing()
}

// saveIssuing replaces the issuing CA in the steps of package renew, so that a matching pair exists at every moment. It
// writes ca.json last, because that marks the folder as complete.
func (a *Authority) saveIssuing() error {
	key, err := identity.KeyPEM(a.key)
	text, metaErr := json.Marshal(meta{metaVersion, a.TrustDomain})
	if err := cmp.Or(err, metaErr); err != nil {
		return err
	}

	pending := identity.NewKeyFile(a.path(KeyFile))
	if err := WriteFile(pending, key, 0o600); err != nil {
		return err
	}
	if err := WriteFile(a.path(CertFile), a.chainPEM(), 0o644); err != nil {
		return err
	}
	if err := durable.Rename(pending, identity.ResolveLinks(a.path(KeyFile))); err != nil {
		return err
	}

	return WriteFile(a.path(MetaFile), append(text, '\n'), 0o644)
}

// Open loads the authority from a folder.
func Open(dir string) (*Authority, error) {
	a, err := OpenPublic(dir)
	if err != nil {
		return nil, err
	}
	pair, err := identity.LoadPair(a.path(CertFile), a.path(KeyFile))
	if err != nil {
		return nil, fmt.Errorf("open CA: %w", err)
	}
	a.key = pair.PrivateKey.(crypto.Signer)
	return a, nil
}

// OpenPublic is Open without any key. The authority must not be asked to sign or to export.
func OpenPublic(dir string) (*Authority, error) {
	a := &Authority{dir: dir}
	if err := a.load(); err != nil {
		if errors.Is(err, os.ErrNotExist) {
			err = fmt.Errorf("%w; make one: waxwing pki init %s --trust-domain NAME", err, dir)
		}
		return nil, fmt.Errorf("open CA: %w", err)
	}
	return a, nil
}

func (a *Authority) load() error {
	text, err := safefile.ReadFile(filepath.Join(a.dir, MetaFile))
	if err != nil {
		return err
	}

	var m meta
	if err := json.Unmarshal(text, &m); err != nil {
		return fmt.Errorf("%s: %w; restore it from a copy of the CA directory", MetaFile, err)
	}
	if m.Version != metaVersion {
		return fmt.Errorf("%s: format version %d, this program knows %d; use the release of waxwing that wrote the file",
			MetaFile, m.Version, metaVersion)
	}

	a.TrustDomain = m.TrustDomain
	return a.loadChain()
}

// loadChain reads ca.crt, and finds its roots.
func (a *Authority) loadChain() error {
	roots, rootsErr := identity.ReadCertificates(a.path(RootsFile))
	text, err := safefile.ReadFile(a.path(CertFile))
	if err := cmp.Or(rootsErr, err); err != nil {
		return err
	}
	if err := a.parseChain(a.path(CertFile), text); err != nil {
		return err
	}

	// roots.crt may also have the roots of unrelated CAs. They must not count as old roots, which Retire removes.
	for _, root := range roots {
		signed := func(c *x509.Certificate) bool { return c.CheckSignatureFrom(root) == nil }
		if signed(a.issuing) {
			a.root = root
		} else if slices.ContainsFunc(a.cross, signed) ||
			slices.ContainsFunc(a.former, func(f Former) bool { return signed(f.Certificate) }) {
			a.oldRoots = append(a.oldRoots, root)
		}
	}

	if a.root == nil {
		return fmt.Errorf("%s lacks the root of %s (%s); restore it", a.path(RootsFile), CertFile, a.issuing.Issuer)
	}
	return nil
}

// Roots returns the roots that brokers and clients must trust.
func (a *Authority) Roots() []*x509.Certificate { return append(slices.Clone(a.oldRoots), a.root) }

// RootsPEM returns Roots as text.
func (a *Authority) RootsPEM() []byte { return identity.CertificatesPEM(a.Roots()...) }

// Issuer is the issuing CA's certificate.
func (a *Authority) Issuer() *x509.Certificate { return a.issuing }

// WriteFile replaces a file atomically. The file has its mode before it appears under its name.
func WriteFile(name string, text []byte, mode os.FileMode) error {
	return WriteFileFor(nil, name, text, mode)
}

// WriteFileFor is WriteFile for the owner of another file, if owner is not nil; see safefile.CopyOwner.
func WriteFileFor(owner os.FileInfo, name string, text []byte, mode os.FileMode) error {
	f, err := safefile.CreateTemp(filepath.Dir(name), ".new-*")
	if err != nil {
		return err
	}
	defer safefile.Remove(f.Name())

	if _, err = f.Write(text); err == nil {
		err = f.Chmod(mode)
	}
	if err == nil && owner != nil {
		err = safefile.CopyOwner(f, owner)
	}
	if err == nil {
		err = f.Sync()
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	return durable.Rename(f.Name(), name)
}

// TLS is the certificate for use in this process.
func (i *Issued) TLS() tls.Certificate {
	return tls.Certificate{Certificate: i.chain, PrivateKey: i.key, Leaf: i.Leaf}
}

// Signer is the issuing CA's certificate and key, for tests that sign odd certificates.
func (a *Authority) Signer() (*x509.Certificate, crypto.Signer) { return a.issuing, a.key }
