package golden

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/sha256"
	"crypto/x509/pkix"
	"encoding/base64"
	"fmt"
	"math/big"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// derive returns a key that everybody knows. Released sets need it to stay as it is.
func derive(purpose string) []byte {
	sum := sha256.Sum256([]byte("waxwing golden " + purpose))
	return sum[:]
}

// seededPKI opens the CA of all sets. It spells out the files, so that their format is fixed, too.
func seededPKI(t *testing.T) *identitytest.PKI {
	authority := func(name string) identitytest.Odd {
		return identitytest.Odd{Subject: pkix.Name{CommonName: name}, IsCA: true, NoUsages: true,
			NotBefore: time.Now().AddDate(-1, 0, 0), NotAfter: time.Now().AddDate(1, 0, 0),
			Key: must(ecdsa.ParseRawPrivateKey(elliptic.P256(), derive(name)))}
	}

	root, issuing := authority("root"), authority("issuing")
	issuing.Parent, issuing.ParentKey = identitytest.Mint(t, root).Leaf, root.Key
	p := identitytest.New(t)
	save(p.Dir, "roots.crt", identity.CertificatesPEM(issuing.Parent))
	save(p.Dir, "ca.crt", identity.CertificatesPEM(identitytest.Mint(t, issuing).Leaf))
	save(p.Dir, "ca.key", must(identity.KeyPEM(issuing.Key)))
	save(p.Dir, "ca.json", []byte(`{"version":1,"trust_domain":"test.example"}`))
	var err error
	p.Authority, err = ca.Open(p.Dir)
	accept(t, err)
	return p
}

func dataKeys() *keyring.Ring {
	ring := new(keyring.Ring)
	must(ring.Set(base64.StdEncoding.AppendEncode(nil, derive("data"))))
	return ring
}

// sealKey returns the file seal.key of a node. Only every second number is such a key.
func sealKey(node string) []byte {
	for key := derive(node); ; key = derive(string(key)) {
		if _, err := identity.ParseEncryptionKey(key); err == nil {
			return fmt.Appendf(nil, `{"version":1,"key":"%s"}`, base64.StdEncoding.EncodeToString(key))
		}
	}
}

func enrolmentToken() identity.Token {
	return identity.Token{Secret: [32]byte(derive("token")), Root: [32]byte(derive("root of the token"))}
}

// archiveKey writes its key in Bech32 (BIP 173), because age reads no other form.
func archiveKey() *age.X25519Identity {
	const prefix, alphabet = "age-secret-key-", "qpzry9x8gf2tvdw0s3jn54khce6mua7l"
	sum := uint32(1)
	add := func(v byte) {
		top := sum >> 25
		sum = sum&0x1ffffff<<5 ^ uint32(v)
		for i, g := range []uint32{0x3b6a57b2, 0x26508e6d, 0x1ea119fa, 0x3d4233dd, 0x2a1462b3} {
			sum ^= g * (top >> i & 1)
		}
	}

	for _, c := range []byte(prefix) {
		add(c >> 5)
	}

	add(0)
	for _, c := range []byte(prefix) {
		add(c & 31)
	}

	text, key := []byte(prefix+"1"), new(big.Int).SetBytes(derive("archive"))
	key.Lsh(key, 4) // 52 groups of 5 bits
	for i := range uint(52) {
		v := new(big.Int).Rsh(key, 255-5*i).FillBytes(make([]byte, 33))[32] & 31
		add(v)
		text = append(text, alphabet[v])
	}

	for range 6 {
		add(0)
	}

	for i := range 6 {
		text = append(text, alphabet[(sum^1)>>(25-5*i)&31])
	}
	return must(age.ParseX25519Identity(strings.ToUpper(string(text))))
}
