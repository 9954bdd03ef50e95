package archive

import (
	"crypto/fips140"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"filippo.io/age"

	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/internal/secret"
)

// RecipientsMax is the most public keys that an object is encrypted for.
const RecipientsMax = 16

// errFIPS is returned by everything that makes or reads a key while FIPS 140 mode is enforced.
var errFIPS = errors.New("the archive and encrypted backups use age, whose algorithms GODEBUG=fips140=only does not " +
	"allow; use fips140=on, or save snapshots without a recipient")

// Recipients are the public keys that objects are encrypted for. Each of their private keys can read them.
type Recipients []age.Recipient

// ParseRecipients reads 1 to RecipientsMax public keys of age. They must all be post-quantum keys, or none. An error
// never quotes a key, because it may be a private one.
func ParseRecipients(keys []string) (list Recipients, err error) {
	if fips140.Enforced() {
		return nil, errFIPS
	}
	if len(keys) == 0 || len(keys) > RecipientsMax {
		return nil, fmt.Errorf("give 1 to %d public keys, not %d; 'waxwing archive keygen' makes one", RecipientsMax,
			len(keys))
	}

	for i, key := range keys {
		if strings.HasPrefix(key, "AGE-SECRET-KEY-") {
			return nil, fmt.Errorf("key %d is a private key; keep it off the nodes, and give its public key (age1...)", i+1)
		}
		//lint:ignore SA1019 the operator chooses between X25519 and post-quantum keys
		parsed, err := age.ParseRecipients(strings.NewReader(key))
		if err != nil || len(parsed) != 1 {
			return nil, fmt.Errorf("key %d is not a public key of age (age1...); 'waxwing archive keygen' makes one", i+1)
		}
		list = append(list, parsed[0])
	}

	// A trial encryption finds keys that age refuses to combine, such as post-quantum and classic ones.
	if _, err := age.Encrypt(io.Discard, list...); err != nil {
		return nil, err
	}
	return list, nil
}

// Sum identifies the keys, in any order.
func (r Recipients) Sum() [32]byte {
	var keys []string
	for _, key := range r {
		keys = append(keys, fmt.Sprint(key))
	}
	slices.Sort(keys)
	return sha256.Sum256([]byte(strings.Join(keys, " ")))
}

// Keys are private keys.
type Keys []age.Identity

// ReadKeys reads files with private keys of age, one in each line.
func ReadKeys(files ...string) (keys Keys, err error) {
	if len(files) > 0 && fips140.Enforced() {
		return nil, errFIPS
	}

	for _, name := range files {
		if err := secret.CheckFile(name); err != nil {
			return nil, err
		}

		f, err := safefile.Open(name)
		if err != nil {
			return nil, err
		}
		parsed, err := age.ParseIdentities(f)
		if err = errors.Join(err, f.Close()); err != nil {
			return nil, fmt.Errorf("%s is not a file of private keys (AGE-SECRET-KEY-...): %w", name, err)
		}
		keys = append(keys, parsed...)
	}

	return keys, nil
}

// GenerateKey returns the content of a new file for ReadKeys, and its public key.
func GenerateKey() (file []byte, public string, err error) {
	if fips140.Enforced() {
		return nil, "", errFIPS
	}
	//lint:ignore SA1019 a post-quantum public key has 2,000 characters; age-keygen makes those, and they work, too
	key, err := age.GenerateX25519Identity()
	if err != nil {
		return nil, "", err
	}
	public = key.Recipient().String()
	return fmt.Appendf(nil, "# public key: %s\n%s\n", public, key), public, nil
}
