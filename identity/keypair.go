package identity

import (
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"

	"github.com/waxwing-mq/waxwing/internal/guard"
	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/internal/secret"
)

// NewKeyFile returns the name under which package renew keeps a new key until the certificate is replaced.
func NewKeyFile(keyFile string) string { return ResolveLinks(keyFile) + ".new" }

// ResolveLinks returns the file behind symbolic links, or name if there is none. It also returns name if root runs the
// process and another user controls such a link.
func ResolveLinks(name string) string {
	if target, err := safefile.EvalSymlinks(name); err == nil {
		return target
	}
	return name
}

// readPair reads a certificate file and its key, also while package renew replaces them. If they do not match, it
// returns them nevertheless.
func readPair(certFile, keyFile string) (certPEM, keyPEM []byte, err error) {
	// A renewal replaces the certificate first, and then renames the new key to keyFile. That rename can happen between
	// the first two attempts, so keyFile is tried once more.
	for _, name := range []string{keyFile, NewKeyFile(keyFile), keyFile} {
		if certPEM, err = readFile(certFile); err != nil {
			break
		}
		if keyPEM, err = readKeyFile(name); err == nil && IsPair(certPEM, keyPEM) {
			break
		}
	}
	return certPEM, keyPEM, err
}

// IsPair reports whether keyPEM has the private key of the first certificate in chainPEM.
func IsPair(chainPEM, keyPEM []byte) bool {
	_, err := parsePair("", chainPEM, "", keyPEM)
	return err == nil
}

// ReadCertificates reads the certificates of a PEM file, or of name itself if that is PEM text. There is at least one.
func ReadCertificates(name string) ([]*x509.Certificate, error) {
	if secret.IsPEM(name) {
		return ParseCertificates("PEM text", []byte(name))
	}

	text, err := readFile(name)
	if err != nil {
		return nil, err
	}
	return ParseCertificates(name, text)
}

// CertificatesPEM encodes certificates.
func CertificatesPEM(certs ...*x509.Certificate) (text []byte) {
	for _, c := range certs {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})...)
	}
	return text
}

// KeyPEM encodes a private key as PKCS#8.
func KeyPEM(key crypto.Signer) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), nil
}

// SigningRequest returns a certificate signing request (RFC 2986, DER) for a private key. It has no names.
func SigningRequest(keyPEM []byte) ([]byte, error) {
	key, err := parseKey("new key", keyPEM)
	if err != nil {
		return nil, err
	}
	return x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
}

// RequestedKey returns the public key of a certificate signing request (RFC 2986, DER), if the requester has proved
// that it holds the private key. The names in the request are ignored.
func RequestedKey(csr []byte) (key crypto.PublicKey, err error) {
	err = guard.Decode(guard.CertificateRequest, func() error {
		key, err = requestedKey(csr)
		return err
	})
	return key, err
}

func requestedKey(csr []byte) (crypto.PublicKey, error) {
	r, err := x509.ParseCertificateRequest(csr)
	if err != nil {
		return nil, err
	}
	if err := checkKey(&x509.Certificate{PublicKey: r.PublicKey, PublicKeyAlgorithm: r.PublicKeyAlgorithm}); err != nil {
		return nil, err
	}
	return r.PublicKey, r.CheckSignature()
}

// CertPool returns a pool of certificates.
func CertPool(certs ...*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, c := range certs {
		pool.AddCert(c)
	}
	return pool
}
