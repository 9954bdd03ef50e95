package ca

import (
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
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/lineage"
)

// Files of a CA folder.
const (
	RootsFile   = "roots.crt" // hand this to clients and brokers
	RootKeyFile = "root.key"
	CertFile    = "ca.crt"
	KeyFile     = "ca.key"
	MetaFile    = "ca.json"
	CRLFile     = "crl.pem"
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
	key     crypto.Signer
	rootKey crypto.Signer // nil once opened from a folder
}

// meta is ca.json.
type meta struct {
	Version     int    `json:"version"`
	TrustDomain string `json:"trust_domain"`
}

const metaVersion = 1

// New makes an authority in memory.
func New(trustDomain string) (*Authority, error) {
	if err := identity.CheckTrustDomain(trustDomain); err != nil {
		return nil, err
	}
	a := &Authority{TrustDomain: trustDomain}
	var err error
	mark := strings.ToLower(rand.Text()[:8]) // two CAs of one name must not look alike
	if a.root, a.rootKey, err = a.authority("root "+mark, rootYears, 1, nil, nil); err != nil {
		return nil, err
	}
	if a.issuing, a.key, err = a.authority("issuing "+mark, issuingYears, 0, a.root, a.rootKey); err != nil {
		return nil, err
	}
	return a, nil
}

// authority makes a CA certificate, signed by parent or by itself. It is valid for identities of the trust domain only.
// Host names are not limited, because brokers may have any.
func (a *Authority) authority(name string, years, pathLen int, parent *x509.Certificate,
	parentKey crypto.Signer) (*x509.Certificate, crypto.Signer, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	now := time.Now()
	template := &x509.Certificate{
		SerialNumber:          lineage.NextSerial(nil),
		Subject:               pkix.Name{Organization: []string{"Waxwing"}, CommonName: a.TrustDomain + " " + name},
		NotBefore:             now.Add(-identity.Backdate),
		NotAfter:              now.AddDate(years, 0, 0),
		IsCA:                  true,
		BasicConstraintsValid: true,
		MaxPathLen:            pathLen,
		MaxPathLenZero:        pathLen == 0,
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,

		PermittedURIDomains:         []string{a.TrustDomain},
		PermittedDNSDomainsCritical: true, // of all name constraints
	}
	if parent == nil {
		parent, parentKey = template, key
	}
	cert, err := sign(template, parent, key.Public(), parentKey)
	return cert, key, err
}

// sign makes a certificate and parses it.
func sign(template, parent *x509.Certificate, public crypto.PublicKey, key crypto.Signer) (*x509.Certificate, error) {
	der, err := x509.CreateCertificate(rand.Reader, template, parent, public, key)
	if err != nil {
		return nil, fmt.Errorf("sign certificate: %w", err)
	}
	return x509.ParseCertificate(der)
}

// Init creates an authority in a folder that does not contain one.
func Init(dir, trustDomain string) (*Authority, error) {
	a, err := New(trustDomain)
	if err != nil {
		return nil, fmt.Errorf("init CA: %w", err)
	}
	if _, err := os.Stat(filepath.Join(dir, MetaFile)); err == nil {
		return nil, fmt.Errorf("init CA: %s holds a CA already; use it, or choose another folder", dir)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("init CA: %w", err)
	}
	a.dir = dir
	if err := a.save(); err != nil {
		return nil, fmt.Errorf("init CA: %w", err)
	}
	return a, nil
}

// save writes every file. It writes ca.json last, because that marks the folder as complete.
func (a *Authority) save() error {
	rootKey, err := identity.KeyPEM(a.rootKey)
	if err != nil {
		return err
	}
	key, err := identity.KeyPEM(a.key)
	if err != nil {
		return err
	}
	text, err := json.Marshal(meta{metaVersion, a.TrustDomain})
	if err != nil {
		return err
	}
	for _, f := range []struct {
		name string
		text []byte
		mode os.FileMode
	}{
		{RootKeyFile, rootKey, 0o600},
		{KeyFile, key, 0o600},
		{RootsFile, identity.CertificatesPEM(a.root), 0o644},
		{CertFile, identity.CertificatesPEM(a.issuing), 0o644},
		{MetaFile, append(text, '\n'), 0o644},
	} {
		if err := WriteFile(filepath.Join(a.dir, f.name), f.text, f.mode); err != nil {
			return err
		}
	}
	return nil
}

// Open loads the authority from a folder.
func Open(dir string) (*Authority, error) {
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
	text, err := os.ReadFile(filepath.Join(a.dir, MetaFile))
	if err != nil {
		return err
	}
	var m meta
	if err := json.Unmarshal(text, &m); err != nil {
		return fmt.Errorf("%s: %w", MetaFile, err)
	}
	if m.Version != metaVersion {
		return fmt.Errorf("%s: format version %d, this program knows %d", MetaFile, m.Version, metaVersion)
	}
	a.TrustDomain = m.TrustDomain
	roots, err := identity.ReadCertificates(filepath.Join(a.dir, RootsFile))
	if err != nil {
		return err
	}
	pair, err := identity.LoadPair(filepath.Join(a.dir, CertFile), filepath.Join(a.dir, KeyFile))
	if err != nil {
		return err
	}
	a.root, a.issuing, a.key = roots[0], pair.Leaf, pair.PrivateKey.(crypto.Signer)
	return nil
}

// RootsPEM returns the roots that brokers and clients must trust.
func (a *Authority) RootsPEM() []byte { return identity.CertificatesPEM(a.root) }

// Issuer is the issuing CA's certificate.
func (a *Authority) Issuer() *x509.Certificate { return a.issuing }

// WriteFile writes a file completely or not at all, with its mode from the beginning.
func WriteFile(name string, text []byte, mode os.FileMode) error {
	f, err := os.CreateTemp(filepath.Dir(name), ".new-*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	if _, err = f.Write(text); err == nil {
		err = f.Chmod(mode)
	}
	if err == nil {
		err = f.Sync()
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), name)
}

// TLS is the certificate for use in this process.
func (i *Issued) TLS() tls.Certificate {
	return tls.Certificate{Certificate: i.chain, PrivateKey: i.key, Leaf: i.Leaf}
}

// Signer is the issuing CA's certificate and key, for tests that sign odd certificates.
func (a *Authority) Signer() (*x509.Certificate, crypto.Signer) { return a.issuing, a.key }
