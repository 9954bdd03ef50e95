package dev

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/client/clientconfig"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/internal/filelock"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// clientFolder is the mounted folder from which clients take their certificate. It never has a key of the CA or the
// broker.
type clientFolder struct {
	dir   string
	kafka string // the address for Kafka clients on the host
}

const (
	publicMode = 0o644
	secretMode = 0o600 // for the files that contain the key

	marker = safefile.IgnoreFile
)

// claimLine begins the marker of a folder whose files dev may replace.
const claimLine = "# waxwing dev replaces these files at each start.\n"

// claim marks the folder as dev's. It fails if that would replace other files, which may be somebody's only key.
func (c *clientFolder) claim() error {
	text, err := safefile.ReadFile(filepath.Join(c.dir, marker))
	if err == nil && strings.HasPrefix(string(text), claimLine) {
		return nil
	}

	files, err := c.contents("", "", "")
	if err != nil {
		return err
	}

	names := append(slices.Sorted(maps.Keys(files)), marker)
	for _, name := range names {
		if _, err := os.Lstat(filepath.Join(c.dir, name)); err == nil {
			return cli.UsageError("%s has a file %s that dev did not write; mount an empty directory there", c.dir, name)
		}
	}

	// Commands keep the addresses that they learn beside the contexts.
	ignored := claimLine + strings.Join(names, "\n") + "\nmembers-*.json\n"
	return ca.WriteFile(filepath.Join(c.dir, marker), []byte(ignored), publicMode)
}

// lock keeps a second broker from replacing the files of this one, until the result is closed.
func (c *clientFolder) lock() (*os.File, error) {
	file, err := safefile.Open(filepath.Join(c.dir, marker))
	if err != nil {
		return nil, err
	}

	// Other errors mean that the file system has no locks.
	if errors.Is(filelock.Try(file, filelock.Exclusive), filelock.ErrLocked) {
		taken := cli.UsageError("another broker uses the directory at %s; stop it, or mount another directory", c.dir)
		return nil, errors.Join(taken, file.Close())
	}
	return file, nil
}

// write copies the client's current certificate into the folder, in each form. The files belong to the folder's
// owner, who is not the container's user if that is root.
func (c *clientFolder) write(from *Files) error {
	cert, certErr := safefile.ReadFile(from.ClientCert)
	key, keyErr := safefile.ReadFile(from.ClientKey)
	roots, rootsErr := safefile.ReadFile(from.Roots)
	if err := errors.Join(certErr, keyErr, rootsErr); err != nil {
		return err
	}

	files, err := c.contents(string(cert), string(key), string(roots))
	if err != nil {
		return err
	}

	folder, err := os.Stat(c.dir)
	if err != nil {
		return err
	}

	for name, text := range files {
		mode := os.FileMode(publicMode)
		if strings.Contains(text, "PRIVATE KEY") {
			mode = secretMode
		}
		if err := ca.WriteFileFor(folder, filepath.Join(c.dir, name), []byte(text), mode); err != nil {
			return fmt.Errorf("write %s for clients: %w", name, err)
		}
	}
	return nil
}

// contents returns the files by name. None has an absolute path, because each client sees the folder in another place.
func (c *clientFolder) contents(cert, key, roots string) (map[string]string, error) {
	entry := clientconfig.Entry{Servers: []string{"127.0.0.1:" + cli.ClientPort}, Cert: clientName + ".crt",
		Key: clientName + ".key", CA: ca.RootsFile, KeyMode: clientconfig.KeyModeAny}

	contexts, err := json.MarshalIndent(clientconfig.Contexts{Version: 1, Current: devContext,
		Named: map[string]clientconfig.Entry{devContext: entry}}, "", "  ")
	if err != nil {
		return nil, err
	}

	bootstrap := "bootstrap.servers=" + c.kafka + "\n"
	oneLine := strings.NewReplacer("\n", `\n`).Replace

	return map[string]string{
		entry.Cert:            cert,
		entry.Key:             key,
		entry.CA:              roots,
		clientconfig.FileName: string(contexts) + "\n",
		"kcat.conf":           bootstrap + fmt.Sprintf(kcatProperties, entry.CA, entry.Cert, entry.Key),
		"kafka.properties":    bootstrap + fmt.Sprintf(javaProperties, oneLine(roots), oneLine(cert), oneLine(key)),
	}, nil
}

const javaProperties = `security.protocol=SSL
ssl.truststore.type=PEM
ssl.truststore.certificates=%s
ssl.keystore.type=PEM
ssl.keystore.certificate.chain=%s
ssl.keystore.key=%s
`
