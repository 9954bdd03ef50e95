package identity

import (
	"bytes"
	"crypto/ecdh"
	"crypto/elliptic"
	"crypto/hpke"
	"errors"
	"fmt"
	"slices"
)

// EncryptionKey is a node's own key pair. Other nodes encrypt ticket secrets with the public key, so that only this
// node can read them. The method is HPKE (RFC 9180) with P-256, HKDF-SHA256 and AES-256-GCM, which FIPS 140 allows.
// The key has nothing to do with the node's certificate.
type EncryptionKey struct{ private hpke.PrivateKey }

// hpkeKEM is the key encapsulation. Only points with an even y are used, so a public key is the 32 bytes of its x.
var hpkeKEM = hpke.DHKEM(ecdh.P256())

// hasEvenY tests the last bit of the uncompressed public point, which is 0x04, 32 bytes of x and 32 bytes of y.
func hasEvenY(k hpke.PrivateKey) bool { return k.PublicKey().Bytes()[64]&1 == 0 }

// NewEncryptionKey generates a key pair.
func NewEncryptionKey() (*EncryptionKey, error) {
	// Half of all keys have an even y.
	for {
		k, err := hpkeKEM.GenerateKey()
		if err != nil {
			return nil, fmt.Errorf("create an encryption key: %w", err)
		}
		if hasEvenY(k) {
			return &EncryptionKey{k}, nil
		}
	}
}

// ParseEncryptionKey reads what Bytes returned.
func ParseEncryptionKey(b []byte) (*EncryptionKey, error) {
	k, err := hpkeKEM.NewPrivateKey(b)
	if err == nil && !hasEvenY(k) {
		err = errors.New("its point has an odd y")
	}
	if err != nil {
		return nil, fmt.Errorf("encryption key: %w", err)
	}
	return &EncryptionKey{k}, nil
}

// Bytes returns the private key.
func (k *EncryptionKey) Bytes() ([]byte, error) { return k.private.Bytes() }

// Public returns the public key, with which others encrypt.
func (k *EncryptionKey) Public() [32]byte { return [32]byte(k.private.PublicKey().Bytes()[1:33]) }

// Encrypt encrypts a secret with a node's public key. Decrypt needs the same info.
func Encrypt(to [32]byte, info []byte, secret TicketSecret) ([]byte, error) {
	// HPKE needs the uncompressed point (prefix 4), so recover y from x. Prefix 2 selects the even y.
	x, y := elliptic.UnmarshalCompressed(elliptic.P256(), append([]byte{2}, to[:]...))
	if x == nil || x.Sign() == 0 {
		return nil, errors.New("encrypt: the key is zero or not a point of P-256")
	}

	public, err := hpkeKEM.NewPublicKey(slices.Concat([]byte{4}, to[:], y.FillBytes(make([]byte, 32))))
	if err != nil {
		return nil, fmt.Errorf("encrypt: %w", err)
	}
	return hpke.Seal(public, hpke.HKDFSHA256(), hpke.AES256GCM(), info, bytes.Clone(secret[:]))
}

// CheckEncryptionKey reports whether a public key is valid.
func CheckEncryptionKey(to [32]byte) error {
	_, err := Encrypt(to, nil, TicketSecret{})
	return err
}

// Decrypt decrypts what was encrypted with this key's public key.
func (k *EncryptionKey) Decrypt(info, ciphertext []byte) (TicketSecret, error) {
	b, err := hpke.Open(k.private, hpke.HKDFSHA256(), hpke.AES256GCM(), info, ciphertext)
	switch {
	case err != nil:
		return TicketSecret{}, fmt.Errorf("decrypt a secret: %w", err)
	case len(b) != len(TicketSecret{}):
		return TicketSecret{}, fmt.Errorf("decrypt a secret: it has %d bytes", len(b))
	}
	return TicketSecret(b), nil
}
