package dev

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/waxwing-mq/waxwing/identity/ca"
)

// Settings returns the configuration of node n by key. all are the nodes of its cluster, if it has one.
func (f *Files) Settings(dataDir string, n Member, all []Member, verbose bool) map[string]string {
	s := map[string]string{
		"node.id":                n.ID,
		"node.data_dir":          dataDir,
		"trust_domain":           TrustDomain,
		"listen.client":          n.Client,
		"listen.peer":            n.Peer,
		"listen.https":           cmp.Or(n.HTTPS, "127.0.0.1:0"),
		"listen.kafka":           n.Kafka,
		"tls.cert":               f.Brokers[n.ID].Cert,
		"tls.key":                f.Brokers[n.ID].Key,
		"tls.ca":                 f.Roots,
		"issuer.file":            f.Issuer,
		"issuer.passphrase_file": f.Passphrase,
		"policy.file":            f.Policy,
		"storage.guard_bytes":    strconv.Itoa(GuardBytes),
		"log.level":              "warn",
	}
	if verbose {
		s["log.level"] = "info"
	}
	if len(all) > 1 {
		var join []string
		for _, m := range all {
			join = append(join, m.ID+"@"+m.Peer)
		}
		s["cluster.bootstrap_expect"], s["cluster.join"] = strconv.Itoa(len(all)), strings.Join(join, ",")
	}
	return s
}

// writeConfig writes settings as a configuration file.
func writeConfig(name string, settings map[string]string) error {
	text := []byte("# Written by waxwing dev at each start.\n")
	for _, key := range slices.Sorted(maps.Keys(settings)) {
		text = fmt.Appendf(text, "%s: %q\n", key, settings[key])
	}
	return ca.WriteFile(name, text, 0o600)
}
