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

// A Header says how to make a Cipher again, and a message is what Seal makes. The nonce is random, because FIPS
// 140 mode allows no other:
//
//	          0      1        9      25
//	         +------+--------+------+          +----------+------------+--------+
//	header:  | 0xf8 | key ID | salt | message: | nonce 12 | ciphertext | tag 16 |
//	         +------+--------+------+          +----------+------------+--------+
//
// No UTF-8 text and no format version begins with 0xf8, so the first byte tells encrypted data from plain data.
const (
	HeaderBytes = 1 + len(ID{}) + saltBytes
	Overhead    = 12 + 16 // of a message

	marker    = 0xf8
	saltBytes = 16

	// messagesMax is a quarter of the messages for which NIST SP 800-38D allows random nonces with one key.
	messagesMax = 1 << 30
)

// Header is stored beside the messages of a Cipher. The caller protects it with a checksum.
type Header [HeaderBytes]byte

// CutHeader returns the header that b begins with, if it has one, and the rest.
func CutHeader(b []byte) (h Header, rest []byte, ok bool) {
	if len(b) < HeaderBytes || b[0] != marker {
		return h, b, false
	}
	return Header(b), b[HeaderBytes:], true
}

// ErrAltered means that a message is not what its Cipher has made: it is damaged, or stands in another's place.
var ErrAltered = errors.New("the encrypted data fails its authentication")

// Cipher encrypts one series of messages, such as the values of a segment.
type Cipher struct {
	header Header
	aead   cipher.AEAD
	sealed *atomic.Uint64 // counts messages; nil = it only opens
}

// NewCipher returns a Cipher for new data, or nil if that is not encrypted.
func (r *Ring) NewCipher() *Cipher {
	id := r.Current()
	if id == (ID{}) {
		return nil
	}

	h := Header{marker}
	rand.Read(h[1+copy(h[1:], id[:]):])
	c, err := r.Cipher(h)
	if err != nil {
		panic(err) // a ring forgets no key, and every mode allows the algorithms
	}

	c.sealed = new(atomic.Uint64)
	return c
}

// Cipher returns a Cipher that opens earlier messages, and cannot seal. An error wraps ErrNoKey, or is ErrAltered.
func (r *Ring) Cipher(h Header) (*Cipher, error) {
	c := &Cipher{header: h}
	key, err := r.key(c.Key())
	if err != nil {
		return nil, err
	} else if key == nil {
		return nil, ErrAltered
	}

	block, err := aes.NewCipher(derive(key, h[HeaderBytes-saltBytes:], "waxwing data key"))
	if err == nil {
		c.aead, err = cipher.NewGCMWithRandomNonce(block)
	}
	return c, err
}

// Header returns what to store with the messages. c must not be nil.
func (c *Cipher) Header() Header { return c.header }

// Key returns the key of the ring that the Cipher comes from.
func (c *Cipher) Key() ID {
	if c == nil {
		return ID{}
	}
	return ID(c.header[1:])
}

// Seal appends plain as a message, which only opens with the same place. If dst has room for it, plain may lie right
// behind dst.
func (c *Cipher) Seal(dst, plain, place []byte) []byte {
	if c == nil {
		return append(dst, plain...)
	}
	c.sealed.Add(1)
	return c.aead.Seal(slices.Grow(dst, len(plain)+Overhead), nil, plain, place)
}

// Spent reports whether the Cipher has sealed so many messages that a new one must take over. No segment has as many.
func (c *Cipher) Spent() bool { return c != nil && c.sealed.Load() >= messagesMax }

// Open appends the content of a message. dst may be message[:0]. An error is ErrAltered. c must not be nil.
func (c *Cipher) Open(dst, message, place []byte) ([]byte, error) {
	plain, err := c.aead.Open(dst, nil, message, place)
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
