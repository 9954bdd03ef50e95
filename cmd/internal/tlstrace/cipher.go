package tlstrace

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"

	"golang.org/x/crypto/chacha20poly1305"
	"golang.org/x/crypto/cryptobyte"
)

// suite is how a cipher suite protects records.
type suite struct {
	keyBytes int
	chacha   bool
	hash     func() hash.Hash
}

// suites are the ones of TLS 1.3, and those of TLS 1.2 that crypto/tls prefers.
var suites = map[uint16]suite{
	tls.TLS_AES_128_GCM_SHA256:                        {16, false, sha256.New},
	tls.TLS_AES_256_GCM_SHA384:                        {32, false, sha512.New384},
	tls.TLS_CHACHA20_POLY1305_SHA256:                  {32, true, sha256.New},
	tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256:       {16, false, sha256.New},
	tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384:       {32, false, sha512.New384},
	tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256: {32, true, sha256.New},
	tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256:         {16, false, sha256.New},
	tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384:         {32, false, sha512.New384},
	tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256:   {32, true, sha256.New},
}

func (s *suite) aead(key []byte) (cipher.AEAD, error) {
	if s.chacha {
		return chacha20poly1305.New(key)
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCM(block)
}

// opener decrypts the records of one direction under one key.
type opener struct {
	aead     cipher.AEAD
	iv       []byte
	sequence uint64
	explicit bool // TLS 1.2 with AES-GCM: part of each nonce is in the record
	tls13    bool
	err      error // why nothing can be decrypted
}

// expandLabel is HKDF-Expand-Label of RFC 8446, section 7.1, without a context.
func (s *suite) expandLabel(secret []byte, label string, size int) ([]byte, error) {
	var info cryptobyte.Builder
	info.AddUint16(uint16(size))
	info.AddUint8LengthPrefixed(func(b *cryptobyte.Builder) { b.AddBytes([]byte("tls13 " + label)) })
	info.AddUint8(0)
	return hkdf.Expand(s.hash, secret, string(info.BytesOrPanic()), size)
}

// open13 makes the opener of a traffic secret (RFC 8446, section 7.3). A missing secret is an error only once a record
// needs it, because a side that refuses its peer never computes the later secrets.
func (s *suite) open13(secret []byte) *opener {
	if secret == nil {
		return &opener{err: errors.New("the secret for this record is not in the key log")}
	}
	key, keyErr := s.expandLabel(secret, "key", s.keyBytes)
	iv, ivErr := s.expandLabel(secret, "iv", 12)
	if err := errors.Join(keyErr, ivErr); err != nil {
		return &opener{err: err}
	}
	aead, err := s.aead(key)
	return &opener{aead: aead, iv: iv, tls13: true, err: err}
}

// open12 makes the openers of both directions from the master secret (RFC 5246, section 6.3).
func (s *suite) open12(master, clientRandom, serverRandom []byte) (client, server *opener, err error) {
	if master == nil {
		return nil, nil, errors.New("the master secret is not in the key log")
	}

	ivBytes := 4
	if s.chacha {
		ivBytes = 12
	}

	block := cryptobyte.String(s.expand12(master, "key expansion", append(serverRandom[:32:32], clientRandom...),
		2*(s.keyBytes+ivBytes)))
	var clientKey, serverKey, clientIV, serverIV []byte
	block.ReadBytes(&clientKey, s.keyBytes)
	block.ReadBytes(&serverKey, s.keyBytes)
	block.ReadBytes(&clientIV, ivBytes)
	block.ReadBytes(&serverIV, ivBytes)
	clientAEAD, clientErr := s.aead(clientKey)
	serverAEAD, serverErr := s.aead(serverKey)
	return &opener{aead: clientAEAD, iv: clientIV, explicit: !s.chacha},
		&opener{aead: serverAEAD, iv: serverIV, explicit: !s.chacha}, errors.Join(clientErr, serverErr)
}

// expand12 is the PRF of RFC 5246, section 5.
func (s *suite) expand12(secret []byte, label string, seed []byte, size int) (out []byte) {
	seed = append([]byte(label), seed...)
	sum := func(parts ...[]byte) []byte {
		h := hmac.New(s.hash, secret)
		for _, p := range parts {
			h.Write(p)
		}
		return h.Sum(nil)
	}

	for a := sum(seed); len(out) < size; a = sum(a) {
		out = append(out, sum(a, seed)...)
	}
	return out[:size]
}

// open decrypts a record and returns its real type, which TLS 1.3 hides.
func (o *opener) open(kind recordType, header, body []byte) (recordType, []byte, error) {
	if o.err != nil {
		return 0, nil, o.err
	}

	// With AES-GCM in TLS 1.2, the nonce is the 4 bytes of the IV and the first 8 of the record (RFC 5288). Otherwise it
	// is the IV XOR the record's sequence number.
	nonce := make([]byte, 12)
	if o.explicit {
		if len(body) < 8 {
			return 0, nil, errors.New("an encrypted record is too short")
		}
		n := copy(nonce, o.iv)
		copy(nonce[n:], body[:8])
		body = body[8:]
	} else {
		binary.BigEndian.PutUint64(nonce[4:], o.sequence)
		for i := range nonce {
			nonce[i] ^= o.iv[i]
		}
	}

	if len(body) < o.aead.Overhead() {
		return 0, nil, errors.New("an encrypted record is too short")
	}

	// TLS 1.3 authenticates the record's header. TLS 1.2 authenticates the sequence number, the type, the version and the
	// length of the plaintext.
	additionalData := header
	if !o.tls13 {
		additionalData = binary.BigEndian.AppendUint64(nil, o.sequence)
		additionalData = append(additionalData, header[:3]...)
		additionalData = binary.BigEndian.AppendUint16(additionalData, uint16(len(body)-o.aead.Overhead()))
	}

	plain, err := o.aead.Open(nil, nonce, body, additionalData)
	if err != nil {
		return 0, nil, fmt.Errorf("record %d cannot be decrypted: %w", o.sequence, err)
	}

	o.sequence++
	if !o.tls13 {
		return kind, plain, nil
	}

	// In TLS 1.3 the content is followed by its real type, and then by zeros as padding.
	for len(plain) > 0 && plain[len(plain)-1] == 0 {
		plain = plain[:len(plain)-1]
	}

	if len(plain) == 0 {
		return 0, nil, errors.New("a record has no type")
	}
	return recordType(plain[len(plain)-1]), plain[:len(plain)-1], nil
}
