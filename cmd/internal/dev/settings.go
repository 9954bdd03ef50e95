package dev

import (
	"cmp"
	"maps"
	"strconv"

	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/internal/launch"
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
	if verbose {
		s["log.level"] = "info"
	}
	return s
}

// writeConfig writes settings as a configuration file.
func writeConfig(name string, settings map[string]string) error {
	const head = "# Written by waxwing dev at each start.\n"
	return ca.WriteFile(name, append([]byte(head), launch.FormatSettings(settings)...), 0o600)
}
