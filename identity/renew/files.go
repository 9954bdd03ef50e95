package renew

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/filelock"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// Files are the names of a certificate file and its key file.
type Files struct{ Cert, Key string }

// Sign returns the PEM chain, leaf first, for a certificate signing request (RFC 2986, DER).
type Sign func(csr []byte) (chainPEM []byte, err error)

// ErrBusy means that another process is replacing the same files.
var ErrBusy = errors.New("another process is replacing a key in this directory; try again")

var errWrongKey = errors.New("the issuer did not return a certificate for the new key; try again, and report a bug " +
	"if it fails again")

// Create makes a key, has it signed, and creates or replaces both files. They keep their owner and mode. The key is on
// disk before sign is called, so a read-only folder does not use up a token.
func (f Files) Create(sign Sign) error { return f.replace(newKey, sign.forKey) }

// Renew is like Create, but reuses the key that a failed attempt has left. Brokers count attempts with the same key as
// one renewal.
func (f Files) Renew(sign Sign) error {
	return f.replace(func() ([]byte, error) {
		keyPEM := readOwnKey(identity.NewKeyFile(f.Key))
		if _, err := identity.SigningRequest(keyPEM); err != nil {
			return newKey() // no usable key was left
		}
		return keyPEM, nil
	}, sign.forKey)
}

// readOwnKey returns the content of a file, or nil if it is root's in the folder of another user. That user could have
// renamed it, to get a copy of it.
func readOwnKey(name string) []byte {
	text, info, err := readWithInfo(name)
	folder, folderErr := os.Stat(filepath.Dir(name))
	if err != nil || folderErr != nil || isOfRoot(info) && !isOfRoot(folder) {
		return nil
	}
	return text
}

// readWithInfo returns the content of a file and the description of that same file.
func readWithInfo(name string) ([]byte, os.FileInfo, error) {
	file, err := safefile.Open(name)
	if err != nil {
		return nil, nil, err
	}
	defer file.Close()

	text, readErr := safefile.ReadAll(file)
	info, err := file.Stat()
	return text, info, errors.Join(readErr, err)
}

// HasKeyOf reports whether the key, or that of an interrupted replacement, belongs to a chain.
func (f Files) HasKeyOf(chainPEM []byte) bool {
	keyPEM, _ := safefile.ReadFile(f.Key)
	return identity.IsPair(chainPEM, keyPEM) || identity.IsPair(chainPEM, readOwnKey(identity.NewKeyFile(f.Key)))
}

// Write is Create for a certificate and a key that exist already.
func (f Files) Write(chainPEM, keyPEM []byte) error {
	return f.replace(func() ([]byte, error) { return keyPEM, nil }, func([]byte) ([]byte, error) { return chainPEM, nil })
}

// InMemory makes a key and has it signed, like Files.Create, but writes no file.
func InMemory(sign Sign) (chainPEM, keyPEM []byte, err error) {
	if keyPEM, err = newKey(); err != nil {
		return nil, nil, err
	}
	if chainPEM, err = sign.forKey(keyPEM); err != nil {
		return nil, nil, err
	}
	if !identity.IsPair(chainPEM, keyPEM) {
		return nil, nil, errWrongKey
	}
	return chainPEM, keyPEM, nil
}

// ReplaceRoots creates or replaces a file of roots in one step. Unlike UpdateRoots, it keeps nothing of the old text.
func ReplaceRoots(file string, rootsPEM []byte) error {
	return writeLike(identity.ResolveLinks(file), rootsPEM, file, 0o644)
}

func newKey() ([]byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	return identity.KeyPEM(key)
}

func (sign Sign) forKey(keyPEM []byte) ([]byte, error) {
	csr, err := identity.SigningRequest(keyPEM)
	if err != nil {
		return nil, err
	}
	return sign(csr)
}

// replace performs the three steps in the package comment. key supplies the new private key, and chain the certificates
// for it.
func (f Files) replace(key func() ([]byte, error), chain func(keyPEM []byte) ([]byte, error)) error {
	// Replace the targets of symbolic links, not the links.
	f = Files{identity.ResolveLinks(f.Cert), identity.ResolveLinks(f.Key)}
	if f.Cert == f.Key {
		return fmt.Errorf("%s holds both the certificate and the key; put them into two files", f.Cert)
	}

	if err := cmp.Or(safefile.Check(f.Cert), safefile.Check(f.Key)); err != nil {
		return err
	}

	folder, err := lockFolder(filepath.Dir(f.Key))
	if err != nil {
		return err
	}
	defer filelock.Close(folder)

	// Complete an interrupted replacement first. Otherwise begin would overwrite the only key of the current certificate.
	if err := f.finish(); err != nil {
		return err
	}

	keyPEM, err := key()
	if err != nil {
		return err
	}

	// The certificate may have been replaced although begin fails, and then the key must follow it.
	beginErr := f.begin(keyPEM, chain)
	finishErr := f.finish()
	return cmp.Or(beginErr, finishErr)
}

// begin writes the new key beside the old one, and replaces the certificate.
func (f Files) begin(keyPEM []byte, chain func(keyPEM []byte) ([]byte, error)) error {
	if err := writeLike(identity.NewKeyFile(f.Key), keyPEM, f.Key, 0o600); err != nil {
		return err
	}

	chainPEM, err := chain(keyPEM)
	if err != nil {
		return err
	}
	if !identity.IsPair(chainPEM, keyPEM) {
		return errWrongKey
	}
	return writeLike(f.Cert, chainPEM, f.Cert, 0o644)
}

// finish moves the pending key into place if it belongs to the current certificate, and otherwise does nothing.
func (f Files) finish() error {
	pending := identity.NewKeyFile(f.Key)
	keyPEM, err := safefile.ReadFile(pending)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	chainPEM, err := safefile.ReadFile(f.Cert)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if !identity.IsPair(chainPEM, keyPEM) {
		return nil
	}
	return durable.Rename(pending, f.Key)
}

// writeLike replaces a file atomically. The file gets the owner and mode of the file model, or the given mode if model
// does not exist.
func writeLike(name string, text []byte, model string, mode os.FileMode) error {
	return writeVia(name+".tmp", name, text, modelOf(model), mode)
}

// modelOf describes a regular file, or returns nil.
func modelOf(name string) os.FileInfo {
	info, err := os.Lstat(identity.ResolveLinks(name))
	if err != nil || !info.Mode().IsRegular() {
		return nil
	}
	return info
}

// writeVia is writeLike with a given name for the temporary file.
func writeVia(temporary, name string, text []byte, model os.FileInfo, mode os.FileMode) error {
	defer safefile.Remove(temporary)

	if err := writeNew(temporary, text, model, mode); err != nil {
		return err
	}
	return durable.Rename(temporary, name)
}

// writeNew writes and syncs a temporary file. The caller renames or removes it.
func writeNew(temporary string, text []byte, model os.FileInfo, mode os.FileMode) error {
	safefile.Remove(temporary) // a crash may have left one
	file, err := safefile.OpenFile(temporary, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}

	_, err = file.Write(text)
	if model != nil {
		mode = model.Mode().Perm()
		err = errors.Join(err, safefile.CopyOwner(file, model))
	}
	return errors.Join(err, file.Chmod(mode), file.Sync(), file.Close())
}

// lockFolder keeps other processes from replacing keys in a folder. A file system without locks is no error.
func lockFolder(dir string) (*os.File, error) {
	folder, err := safefile.Open(dir)
	if err != nil {
		return nil, err
	}

	if errors.Is(filelock.Try(folder, filelock.Exclusive), filelock.ErrLocked) {
		folder.Close()
		return nil, fmt.Errorf("%s: %w", dir, ErrBusy)
	}
	return folder, nil
}
