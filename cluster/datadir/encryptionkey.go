package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// encryptionKeyFile holds the node's private encryption key, which no backup contains. If the file is damaged, the node
// makes a new key, and the others encrypt for that one. If it is missing, the data folder is not whole (parts.go).
const encryptionKeyFile = "seal.key"

// encryptionKeyVersion is the format of the file.
const encryptionKeyVersion = 1

// encryptionKeyText is the contents of the file.
type encryptionKeyText struct {
	Version int    `json:"version"`
	Key     []byte `json:"key"`
}

// EncryptionKey reads the node's private encryption key. If there is none or it is damaged, it makes a new one. That
// loses no data, because the key only protects the shared keys of TLS session tickets. A key file in a newer format is
// an error, and is not replaced.
func (d *Dir) EncryptionKey(log *slog.Logger) (*identity.EncryptionKey, error) {
	name := filepath.Join(d.path, encryptionKeyFile)
	k, err := readEncryptionKey(name)
	switch {
	case err == nil:
		return k, d.addParts(encryptionKeyFile) // in case a crash came between writing the key and listing it
	case errors.Is(err, format.ErrNewer):
		return nil, fmt.Errorf("data directory: %w", err)
	case !errors.Is(err, os.ErrNotExist):
		log.Warn("the node's key for TLS session tickets cannot be read, so the node creates a new one; clients need one "+
			"full handshake, and no record is affected", "error", err)
	}

	if k, err = identity.NewEncryptionKey(); err != nil {
		return nil, err
	}

	b, err := k.Bytes()
	if err != nil {
		return nil, err
	}

	text, err := json.Marshal(encryptionKeyText{encryptionKeyVersion, b})
	if err != nil {
		return nil, err
	}

	// The file is listed in node.json only once it exists: a listed part that is missing stops the next start.
	err = failpoint.Step("sealkey.write", func() error { return durable.ReplaceFile(name, append(text, '\n')) })
	if err == nil {
		err = d.addParts(encryptionKeyFile)
	}
	if err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	return k, nil
}

func readEncryptionKey(name string) (*identity.EncryptionKey, error) {
	b, err := safefile.ReadFile(name)
	if err != nil {
		return nil, err
	}
	if err := checkVersion(name, b); err != nil {
		return nil, err
	}

	var text encryptionKeyText
	if err := json.Unmarshal(b, &text); err != nil {
		return nil, fmt.Errorf("%s is corrupt: it is not JSON", name) // the parser's error could reveal a part of the key
	}

	k, err := identity.ParseEncryptionKey(text.Key)
	if err != nil {
		return nil, fmt.Errorf("%s is corrupt: %w", name, err)
	}
	return k, nil
}
