package api

import (
	"encoding/base64"
	"encoding/binary"
	"strings"
	"testing"
)

func TestTokens(t *testing.T) {
	text := encodeToken("one", "lease", []byte("payload"))
	if got, err := decodeToken("one", "lease", text); string(got) != "payload" || err != nil {
		t.Errorf("%q, %v", got, err)
	}
	if _, err := decodeToken("two", "lease", text); err == nil || ProblemOf(err).Code != "wrong_cluster" {
		t.Errorf("in another cluster: %v", err)
	}

	lying := []byte{tokenVersion, 200}
	lying = binary.BigEndian.AppendUint32(lying, tokenChecksum("lease", lying))
	bad := []string{encodeToken("one", "page token", nil), base64.RawURLEncoding.EncodeToString(lying)}
	for i := range text {
		bad = append(bad, text[:i], text[:i]+"_"+text[i:])
	}

	for _, text := range bad {
		if _, err := decodeToken("one", "lease", text); err == nil || ProblemOf(err).Status != 400 {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func TestANewerTokenSaysSo(t *testing.T) {
	b := []byte{tokenVersion + 1, 0}
	text := base64.RawURLEncoding.EncodeToString(binary.BigEndian.AppendUint32(b, tokenChecksum("cursor", b)))
	if _, err := decodeToken("", "cursor", text); err == nil || !strings.Contains(err.Error(), "a newer waxwing") {
		t.Errorf("got %v", err)
	}
}
