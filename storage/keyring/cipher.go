package keyring

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"
	"sync/atomic"
)

// A Header holds what is needed to derive the key of a Cipher again. A message is the output of Seal. Its nonce is
// random, because FIPS 140 mode allows no other kind:
//
//	          0      1        9      25
//	         +------+--------+------+          +----------+------------+--------+
//	header:  | 0xf8 | key ID | salt | message: | nonce 12 | ciphertext | tag 16 |
//	         +------+--------+------+          +----------+------------+--------+
//
// No UTF-8 text and no format version begins with 0xf8, so the first byte tells encrypted data from plain data.
const (
	HeaderBytes = 1 + len(ID{}) + saltBytes
	Overhead    = 12 + 16 // bytes that nonce and tag add to each message

	magic     = 0xf8
	saltBytes = 16

	// messagesMax is a quarter of the messages for which NIST SP 800-38D allows random nonces with one key.
	messagesMax = 1 << 30
)

// Header is stored beside the messages of a Cipher. The caller protects it with a checksum.
type Header [HeaderBytes]byte

// CutHeader returns the header that b begins with, if it has one, and the rest.
func CutHeader(b []byte) (h Header, rest []byte, ok bool) {
	if len(b) < HeaderBytes || b[0] != magic {
		return h, b, false
	}
	return Header(b), b[HeaderBytes:], true
}

// ErrAltered means that a message fails its authentication: it is damaged, or was moved from another position.
var ErrAltered = errors.New("the encrypted data fails its authentication")

// Cipher encrypts one series of messages, such as the values of a segment.
type Cipher struct {
	header Header
	aead   cipher.AEAD
	sealed *atomic.Uint64 // number of messages encrypted; nil if the Cipher only decrypts
}

// NewCipher returns a Cipher with a fresh salt for new data, or nil if new data is not to be encrypted.
func (r *Ring) NewCipher() *Cipher {
	id := r.Current()
	if id == (ID{}) {
		return nil
	}

	h := Header{magic}
	copy(h[1:], id[:])
	rand.Read(h[HeaderBytes-saltBytes:])

	c, err := r.Cipher(h)
	if err != nil {
		panic(err) // unreachable: a ring forgets no key, and every FIPS mode allows the algorithms
	}

	c.sealed = new(atomic.Uint64)
	return c
}

// Cipher returns a Cipher that decrypts the messages stored with h. It cannot encrypt. An error wraps ErrNoKey, or is
// ErrAltered.
func (r *Ring) Cipher(h Header) (*Cipher, error) {
	c := &Cipher{header: h}
	key, err := r.key(c.Key())
	if err != nil {
		return nil, err
	} else if key == nil {
		return nil, ErrAltered // no header is ever written with the zero ID
	}

	block, err := aes.NewCipher(derive(key, h[HeaderBytes-saltBytes:], "waxwing data key"))
	if err == nil {
		c.aead, err = cipher.NewGCMWithRandomNonce(block)
	}
	return c, err
}

// Header returns what to store with the messages. c must not be nil.
func (c *Cipher) Header() Header { return c.header }

// Key returns the ID of the ring's key from which the Cipher was derived.
func (c *Cipher) Key() ID {
	if c == nil {
		return ID{}
	}
	return ID(c.header[1:])
}

// Seal encrypts plain and appends the message to dst. Open needs the same additionalData, so callers use it to bind a
// message to its position. To encrypt in place, plain may directly follow dst in a buffer with room for the message.
func (c *Cipher) Seal(dst, plain, additionalData []byte) []byte {
	if c == nil {
		return append(dst, plain...)
	}
	c.sealed.Add(1)
	return c.aead.Seal(slices.Grow(dst, len(plain)+Overhead), nil, plain, additionalData)
}

// Spent reports whether the Cipher has encrypted so many messages that a new one must take over. A single segment never
// has that many.
func (c *Cipher) Spent() bool { return c != nil && c.sealed.Load() >= messagesMax }

// Open decrypts a message and appends the content to dst, which may be message[:0]. An error is ErrAltered. c must not
// be nil.
func (c *Cipher) Open(dst, message, additionalData []byte) ([]byte, error) {
	plain, err := c.aead.Open(dst, nil, message, additionalData)
	if err != nil {
		return dst, ErrAltered
	}
	return plain, nil
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// SealFile returns the header, plain as one message, and the CRC-32C of both. A nil Cipher returns plain.
func (c *Cipher) SealFile(plain []byte) []byte {
	if c == nil {
		return plain
	}
	text := c.Seal(slices.Clone(c.header[:]), plain, c.header[:])
	return binary.BigEndian.AppendUint32(text, crc32.Checksum(text, castagnoli))
}

// OpenFile is the inverse of SealFile. The Cipher is nil if the file is not encrypted. An error wraps ErrNoKey, or is
// ErrAltered.
func (r *Ring) OpenFile(text []byte) (plain []byte, c *Cipher, err error) {
	h, rest, ok := CutHeader(text)
	if !ok {
		return text, nil, nil
	}

	// Verify the checksum first, so that a damaged key ID is not reported as a missing key.
	end := len(text) - crc32.Size
	if end < HeaderBytes || crc32.Checksum(text[:end], castagnoli) != binary.BigEndian.Uint32(text[end:]) {
		return nil, nil, ErrAltered
	}
	if c, err = r.Cipher(h); err != nil {
		return nil, nil, err
	}

	plain, err = c.Open(nil, rest[:len(rest)-crc32.Size], h[:])
	return plain, c, err
}
