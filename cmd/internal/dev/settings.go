package dev

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strconv"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// Settings returns the configuration of node n by key. all are the nodes of its cluster, if it has one.
func (f *Files) Settings(dataDir string, n launch.Node, all []launch.Node, verbose bool) map[string]string {
	n.HTTPS = cmp.Or(n.HTTPS, "127.0.0.1:0")
	s := map[string]string{
		"node.data_dir":          dataDir,
		"trust_domain":           TrustDomain,
		"tls.cert":               f.Brokers[n.ID].Cert,
		"tls.key":                f.Brokers[n.ID].Key,
		"tls.ca":                 f.Roots,
		"issuer.file":            f.Issuer,
		"issuer.passphrase_file": f.Passphrase,
		"policy.file":            f.Policy,
		"storage.guard_bytes":    strconv.Itoa(GuardBytes),
		"storage.segment_bytes":  strconv.Itoa(segmentBytes),
		"log.level":              "warn",
	}

	maps.Copy(s, n.Settings(all))
	maps.Copy(s, f.archive)
	if verbose {
		s["log.level"] = "info"
	}
	return s
}

// prepareArchive sets up a local folder as the archive's bucket, if that is wanted or the folder exists. An existing
// bucket is used even without --archive, because it may have the only copy of tiered records.
func (f *Files) prepareArchive(dir string, wanted bool) error {
	folder := filepath.Join(dir, "bucket")
	keyFile := filepath.Join(dir, "archive.key")
	if _, err := os.Stat(folder); errors.Is(err, os.ErrNotExist) && !wanted {
		return nil
	}

	key, _, err := archive.GenerateKey()
	if err != nil {
		return err
	}

	err = safefile.MkdirAll(folder, 0o700)
	if err != nil {
		return err
	}

	err = writeOnce(keyFile, key)
	if err != nil {
		return err
	}

	// Read the file back, because writeOnce keeps the key of an earlier start. The file also names the public key.
	key, err = safefile.ReadFile(keyFile)
	public := regexp.MustCompile(`age1\w+`).Find(key)
	if public == nil {
		return cmp.Or(err, fmt.Errorf("%s names no public key; delete it, and dev makes a new one", keyFile))
	}

	f.archive = map[string]string{"archive.url": (&url.URL{Scheme: "file", Path: folder}).String(),
		"archive.recipients": string(public), "archive.keep": "1h"}
	return nil
}

// writeConfig writes settings as a configuration file.
func writeConfig(name string, settings map[string]string) error {
	const head = "# Written by waxwing dev at each start.\n"
	return ca.WriteFile(name, append([]byte(head), launch.FormatSettings(settings)...), 0o600)
}
