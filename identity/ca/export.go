package ca

import (
	"bytes"
	"crypto"
	"crypto/aes"
	"crypto/cipher"
	"crypto/fips140"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/crypto/argon2"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/internal/secret"
)

// An issuer file is PEM: the encrypted key of the issuing CA, then the text of ca.crt. The first block is
//
//	+---------+----------+----------+------------------------------------+
//	| version | salt     | nonce    | PKCS#8 key, encrypted with         |
//	| 0x01    | 16 bytes | 12 bytes | AES-256-GCM, and its tag           |
//	+---------+----------+----------+------------------------------------+
//
// The AES key is Argon2id of the passphrase (RFC 9106, the second recommended option). The certificates are the
// additional data, so none can be added, removed or exchanged.
// FIPS 140 does not allow Argon2id, so in that mode the first byte is 0x81, and the key is PBKDF2 with HMAC-SHA256.
const (
	issuerBlock   = "WAXWING ENCRYPTED ISSUING KEY"
	issuerVersion = 1
	issuerPBKDF2  = 0x80 // added to the version
	saltBytes     = 16

	passphraseBytesMin = 12
)

// Export returns the issuer file, with which a node issues certificates. It does not contain the root's key.
func (a *Authority) Export(passphrase []byte) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(a.key)
	if err != nil {
		return nil, err
	}

	head := append([]byte{issuerVersion}, make([]byte, saltBytes)...)
	rand.Read(head[1:])
	if fips140.Enabled() {
		head[0] |= issuerPBKDF2
	}

	aead, err := newCipher(passphrase, head)
	if err != nil {
		return nil, err
	}

	key := pem.EncodeToMemory(&pem.Block{Type: issuerBlock, Bytes: aead.Seal(head, nil, der, a.additionalData())})
	return append(key, a.chainPEM()...), nil
}

func (a *Authority) additionalData() []byte {
	return slices.Concat(a.issuing.Raw, identity.CertificatesPEM(a.cross...), formerPEM(a.former))
}

// Reimport is like Import, but returns the receiver if that was imported from the same text and passphrase. This saves
// the key derivation, which takes 64 MiB. The receiver may be nil.
func (a *Authority) Reimport(text, passphrase []byte) (*Authority, error) {
	if a != nil && a.imported == sha256.Sum256(slices.Concat(text, passphrase)) {
		return a, nil
	}
	return Import(text, passphrase)
}

// Import reads what Export wrote. The authority can issue and renew; it has no root and no revocation list.
func Import(text, passphrase []byte) (*Authority, error) {
	block, rest := pem.Decode(text)
	if block == nil || block.Type != issuerBlock || len(block.Bytes) <= saltBytes {
		return nil, errors.New("this is not an issuer file; create one with 'waxwing pki export'")
	}

	// The block has a version byte, the salt, and the encrypted key. The top bit of the version selects PBKDF2 for
	// deriving the cipher's key from the passphrase.
	if v := block.Bytes[0] &^ issuerPBKDF2; v != issuerVersion {
		return nil, fmt.Errorf("the file has format version %d, but this program only reads %d; upgrade it", v, issuerVersion)
	}

	// The certificates are parsed first, because decrypting the key authenticates them as additional data.
	a := &Authority{imported: sha256.Sum256(slices.Concat(text, passphrase))}
	if err := a.parseChain("issuer file", rest); err != nil {
		return nil, err
	}

	aead, err := newCipher(passphrase, block.Bytes[:1+saltBytes])
	if err != nil {
		return nil, err
	}

	der, err := aead.Open(nil, nil, block.Bytes[1+saltBytes:], a.additionalData())
	if err != nil {
		return nil, errors.New("the passphrase is wrong, or the file is corrupt; use the passphrase that 'waxwing pki " +
			"export' was given, or export the file again")
	}

	key, err := x509.ParsePKCS8PrivateKey(der)
	signer, ok := key.(crypto.Signer)
	if err != nil || !ok || trustDomainOf(a.issuing) == "" {
		return nil, errors.New("the file does not hold a CA that 'waxwing pki init' has created; write it with 'waxwing " +
			"pki export' from the directory of such a CA")
	}

	// The file has no ca.json, so the trust domain comes from the CA's certificate.
	a.TrustDomain = trustDomainOf(a.issuing)
	a.key = signer
	return a, nil
}

// newCipher makes the cipher of a file that begins with head: the version and the salt.
func newCipher(passphrase, head []byte) (_ cipher.AEAD, err error) {
	const (
		passes     = 3        // Argon2id
		memoryKiB  = 64 << 10 // Argon2id
		threads    = 4        // Argon2id
		iterations = 600_000  // PBKDF2
		keyBytes   = 32
	)

	var key []byte
	switch salt := head[1:]; {
	case head[0]&issuerPBKDF2 != 0:
		key, err = pbkdf2.Key(sha256.New, string(passphrase), salt, iterations, keyBytes)
	case fips140.Enforced():
		err = errors.New("the file is encrypted with Argon2id, which GODEBUG=fips140=only does not allow; " +
			"run 'waxwing pki export' again with that setting")
	default:
		key = argon2.IDKey(passphrase, salt, passes, memoryKiB, threads, keyBytes)
	}
	if err != nil {
		return nil, err
	}

	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

// ReadPassphrase reads a file without its final line break. A passphrase has at least 12 bytes.
func ReadPassphrase(file string) ([]byte, error) {
	if err := secret.CheckFile(file); err != nil {
		return nil, fmt.Errorf("passphrase: %w", err)
	}

	text, err := safefile.ReadFile(file)
	text = bytes.TrimRight(text, "\r\n")
	if err == nil && len(text) < passphraseBytesMin {
		err = fmt.Errorf("%s: the passphrase must have at least %d characters", file, passphraseBytesMin)
	}
	return text, err
}

// ExportFile writes the issuer file. If passphraseFile does not exist, it is created with a random passphrase.
func (a *Authority) ExportFile(file, passphraseFile string) error {
	passphrase, err := ReadPassphrase(passphraseFile)
	if errors.Is(err, os.ErrNotExist) {
		passphrase = []byte(rand.Text())
		err = WriteFile(passphraseFile, fmt.Appendf(nil, "%s\n", passphrase), 0o600)
	}
	if err != nil {
		return err
	}

	text, err := a.Export(passphrase)
	if err != nil {
		return err
	}
	return WriteFile(file, text, 0o600)
}

// CheckTrusted returns why a node with this trust domain and these roots would refuse the authority's certificates.
func (a *Authority) CheckTrusted(trustDomain, rootsFile string) error {
	if a.TrustDomain != trustDomain {
		return fmt.Errorf("it issues for the trust domain %s, not %s; export the file from this cluster's CA, or correct "+
			"trust_domain", a.TrustDomain, trustDomain)
	}

	roots, err := identity.ReadCertificates(rootsFile)
	for _, root := range roots {
		if root.Equal(a.issuing) || a.issuing.CheckSignatureFrom(root) == nil {
			return nil
		}
	}
	return errors.Join(err, fmt.Errorf("its root (%s) is not in %s; append it there", a.issuing.Issuer, rootsFile))
}
