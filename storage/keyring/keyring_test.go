package keyring_test

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/storage/keyring"
)

func key(b byte) string { return base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{b}, 32)) }

func ring(t *testing.T, lines ...string) *keyring.Ring {
	t.Helper()
	r := new(keyring.Ring)
	if _, err := r.Set([]byte(strings.Join(lines, "\r\n"))); err != nil {
		t.Fatal(err)
	}
	return r
}

func TestBadListChangesNothing(t *testing.T) {
	r := ring(t, "# ours", "", key(1), key(2), key(1))
	before := r.IDs()
	for _, text := range []string{"", "# none\n", key(3)[4:], key(3) + key(3), key(3) + "\nsecret!",
		strings.Repeat(key(3)+"\n", 2000)} {
		_, err := r.Set([]byte(text))
		if err == nil || strings.Contains(err.Error(), key(3)[8:16]) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%.50q: %v", text, err)
		}
	}

	if len(before) != 2 || len(r.IDs()) != 2 || r.Current() != before[0] {
		t.Errorf("the keys were %v, and are %v", before, r.IDs())
	}
}

// TestFormat opens a message as the documentation says, without this package.
func TestFormat(t *testing.T) {
	c := ring(t, key(1)).NewCipher()
	header, message := c.Header(), c.Seal(nil, []byte("body"), []byte("here"))
	derived, _ := hkdf.Key(sha256.New, bytes.Repeat([]byte{1}, 32), header[9:], "waxwing data key", 32)
	block, _ := aes.NewCipher(derived)
	gcm, _ := cipher.NewGCM(block)
	plain, err := gcm.Open(nil, message[:12], message[12:], []byte("here"))
	if string(plain) != "body" {
		t.Errorf("%q, %v", plain, err)
	}
	if _, err := c.Open(nil, message, []byte("there")); !errors.Is(err, keyring.ErrAltered) {
		t.Errorf("in another place: %v", err)
	}
}

// TestNoKeyStreamRepeats writes the same place again, as after a truncation of the log or a crash.
func TestNoKeyStreamRepeats(t *testing.T) {
	r, seen := ring(t, key(1)), map[string]bool{}
	for range 2 {
		c := r.NewCipher()
		for range 2 {
			seen[string(c.Seal(nil, make([]byte, 16), nil)[12:28])] = true
		}
	}
	if len(seen) != 4 {
		t.Errorf("4 messages have %d key streams", len(seen))
	}
}

func TestDamageIsNoMissingKey(t *testing.T) {
	r := ring(t, key(1))
	text := r.NewCipher().SealFile([]byte("contents"))
	for _, other := range []*keyring.Ring{nil, ring(t, key(2)), ring(t, "none")} {
		if _, _, err := other.OpenFile(text); !errors.Is(err, keyring.ErrNoKey) ||
			!strings.Contains(err.Error(), r.Current().String()) {
			t.Errorf("with the keys %v: %v", other.IDs(), err)
		}
	}

	for bit := 8; bit < 8*len(text); bit++ {
		damaged := bytes.Clone(text)
		damaged[bit/8] ^= 1 << (bit % 8)
		if _, _, err := r.OpenFile(damaged); !errors.Is(err, keyring.ErrAltered) {
			t.Fatalf("bit %d: %v", bit, err)
		}
	}

	if _, err := r.Set([]byte("none")); err != nil || r.NewCipher() != nil {
		t.Fatalf("none still encrypts: %v", err)
	}
	if plain, _, err := r.OpenFile(text); string(plain) != "contents" {
		t.Errorf("after its key has left the list: %q, %v", plain, err)
	}
}
