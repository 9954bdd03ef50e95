package identity

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"fmt"
	"os"
	"runtime"

	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/internal/secret"
)

// fileBytesMax limits the size of certificate, key and CRL files.
const fileBytesMax = 8 << 20

// readFile reads a file of limited size.
func readFile(name string) ([]byte, error) {
	if secret.Recognised(name) {
		return nil, secret.ErrMisplaced
	}

	info, err := os.Stat(name)
	if err != nil {
		return nil, err
	}
	if info.Size() > fileBytesMax {
		return nil, fmt.Errorf("%s: the file has %d bytes; at most %d are allowed; check that it is the right file", name,
			info.Size(), fileBytesMax)
	}
	return safefile.ReadFile(name)
}

// readKeyFile is readFile for a private key.
func readKeyFile(name string) ([]byte, error) {
	text, err := readFile(name)
	if err != nil {
		return nil, withoutKey(name, err)
	}
	return text, nil
}

// withoutKey replaces an error about a key file if the file's name may be the key itself.
func withoutKey(name string, err error) error {
	if hidden := secret.CheckFile(name); hidden != nil {
		return fmt.Errorf("private key: %w", hidden)
	}
	return err
}

// CheckKeyMode refuses a key that every user can read. The group may read it, because Kubernetes and Docker provide
// keys that way.
func CheckKeyMode(name string) error {
	info, err := os.Stat(name)
	pending, pendingErr := os.Stat(NewKeyFile(name))
	if err != nil && pendingErr == nil {
		// An enrolment was interrupted before it renamed its key, so readPair will use the pending file.
		info, err = pending, nil
	}
	if err != nil {
		return withoutKey(name, err)
	}

	if runtime.GOOS != "windows" && info.Mode().Perm()&0o007 != 0 {
		if info.Mode().IsRegular() && holdsOnlyCertificates(name) {
			return fmt.Errorf("%s is a certificate, not a private key; were the two files swapped?", name)
		}

		return fmt.Errorf("%s: all users of this machine can read the private key (mode %04o); run: chmod 600 %s. If a "+
			"container mounts it read-only, use --key-mode any, or tls.key_mode: any for a broker",
			name, info.Mode().Perm(), name)
	}
	return nil
}

func holdsOnlyCertificates(name string) bool {
	text, err := safefile.ReadFile(name)
	return err == nil && bytes.Contains(text, []byte("BEGIN CERTIFICATE")) && !bytes.Contains(text, []byte("PRIVATE KEY"))
}

// pemBlocks returns the blocks of one type. Package pem skips damaged blocks, which would lose a root or a revocation
// list; here they are an error, returned together with the good blocks.
func pemBlocks(where string, text []byte, kind string) (ders [][]byte, err error) {
	for rest := CleanPEM(text); ; {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			break
		}
		if block.Type == kind {
			ders = append(ders, block.Bytes)
		}
	}

	// Each decoded block accounts for one BEGIN line and one END line. Any other such line belongs to a skipped block.
	begins := bytes.Count(text, []byte("-----BEGIN "+kind+"-----"))
	ends := bytes.Count(text, []byte("-----END "+kind+"-----"))
	if begins+ends != 2*len(ders) {
		err = fmt.Errorf("%s: a block of type %s is corrupt; copy the file again", where, kind)
	}
	return ders, err
}

// ParseCertificates reads all certificates of a PEM text and skips everything else. where names the text in errors.
func ParseCertificates(where string, text []byte) ([]*x509.Certificate, error) {
	ders, err := pemBlocks(where, text, "CERTIFICATE")
	if err != nil {
		return nil, err
	}

	var certs []*x509.Certificate
	for i, der := range ders {
		c, err := x509.ParseCertificate(der)
		if err != nil && firstElement(der).Tag == asn1.TagOID {
			// Windows CAs write a chain as PKCS #7, but label it CERTIFICATE. Give the advice for PKCS #7.
			return nil, notPEM(where, []byte("-----BEGIN PKCS7-----"), false)
		} else if err != nil {
			return nil, fmt.Errorf("%s: certificate %d: %w; copy the file again, or ask its CA for a new certificate", where,
				i+1, err)
		}
		certs = append(certs, c)
	}

	if len(certs) == 0 {
		return nil, notPEM(where, text, false)
	}
	return certs, nil
}

// parseKey reads the first private key of a PEM text: PKCS#8, PKCS#1 or SEC1.
func parseKey(where string, text []byte) (crypto.Signer, error) {
	rest := CleanPEM(text)
	for {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			return nil, notPEM(where, text, true)
		}

		if block.Type == "ENCRYPTED PRIVATE KEY" || block.Headers["DEK-Info"] != "" {
			return nil,
				fmt.Errorf("%s: encrypted private keys are not supported; to decrypt it, run: openssl pkey -in %s -out KEY",
					where, where)
		}

		key, err := parseKeyBlock(block)
		switch {
		case err != nil:
			return nil, fmt.Errorf("%s: private key: %w; give an intact PEM file with a P-256, P-384, Ed25519 or RSA key",
				where, err)
		case key != nil:
			return key, nil
		}
	}
}

// parseKeyBlock returns nil if the block is not a private key.
func parseKeyBlock(block *pem.Block) (crypto.Signer, error) {
	var key any
	var err error
	switch block.Type {
	case "PRIVATE KEY":
		key, err = x509.ParsePKCS8PrivateKey(block.Bytes)
	case "RSA PRIVATE KEY":
		key, err = x509.ParsePKCS1PrivateKey(block.Bytes)
	case "EC PRIVATE KEY":
		key, err = x509.ParseECPrivateKey(block.Bytes)
	default:
		return nil, nil
	}

	if err != nil {
		return nil, err
	}

	signer, ok := key.(crypto.Signer)
	if !ok {
		return nil, fmt.Errorf("type %T cannot sign", key)
	}
	return signer, nil
}

// LoadPair reads a certificate file and its key file. It checks the mode of the key file and that both belong together.
func LoadPair(certFile, keyFile string) (*tls.Certificate, error) {
	return loadPair(certFile, keyFile, false)
}

// loadPair is LoadPair, with or without the check of the key file's mode.
func loadPair(certFile, keyFile string, anyKeyMode bool) (*tls.Certificate, error) {
	if err := CheckKeyMode(keyFile); err != nil && !anyKeyMode {
		return nil, err
	}
	cert, key, err := readPair(certFile, keyFile)
	if err != nil {
		return nil, err
	}
	return parsePair(certFile, cert, keyFile, key)
}

// parsePair parses a certificate chain and its key, and checks that they belong together. The names are for errors.
func parsePair(certName string, certPEM []byte, keyName string, keyPEM []byte) (*tls.Certificate, error) {
	certs, err := ParseCertificates(certName, certPEM)
	if err != nil {
		return nil, err
	}

	key, err := parseKey(keyName, keyPEM)
	if err != nil {
		return nil, err
	}

	public, ok := certs[0].PublicKey.(interface{ Equal(crypto.PublicKey) bool })
	if !ok || !public.Equal(key.Public()) {
		return nil, fmt.Errorf("%s is not the key of the first certificate in %s; give the key that belongs to it, and "+
			"put your own certificate before any intermediates", keyName, certName)
	}
	if err := checkKey(certs[0]); err != nil {
		return nil, fmt.Errorf("%s: %w", certName, err)
	}

	out := &tls.Certificate{PrivateKey: key, Leaf: certs[0]}
	for _, c := range certs {
		out.Certificate = append(out.Certificate, c.Raw)
	}
	return out, nil
}

// Sizes of RSA keys that are accepted.
const (
	rsaBitsMin = 2048
	rsaBitsMax = 4096
)

// checkKey refuses weak and unusual keys.
func checkKey(c *x509.Certificate) error {
	switch key := c.PublicKey.(type) {
	case *ecdsa.PublicKey:
		if name := key.Curve.Params().Name; name != "P-256" && name != "P-384" {
			return fmt.Errorf("key is on curve %s; use P-256, P-384, Ed25519 or RSA with %d to %d bits", name,
				rsaBitsMin, rsaBitsMax)
		}
	case ed25519.PublicKey:
	case *rsa.PublicKey:
		if n := key.N.BitLen(); n < rsaBitsMin || n > rsaBitsMax {
			return fmt.Errorf("RSA key has %d bits; use %d to %d", n, rsaBitsMin, rsaBitsMax)
		}
	default:
		return fmt.Errorf("key type %T is not supported; use P-256, P-384, Ed25519 or RSA", c.PublicKey)
	}
	return nil
}
