package config

import (
	"reflect"
	"slices"
)

// reloadable lists the keys that a running node reloads at SIGHUP, besides identity.issuers.
var reloadable = []string{"log.level", "issuer.file", "issuer.passphrase_file", "issuer.hosts", "encryption.key_file",
	"tls.crl_urls",
	"encryption.key_command"}

// NeedRestart compares c, with which the node has started, with next. It returns the changed keys that SIGHUP does not
// reload.
func (c *Config) NeedRestart(next *Config) (keys []string) {
	wanted := next.settings()
	for i, s := range c.settings() {
		if s.get() != wanted[i].get() && !slices.Contains(reloadable, s.key) {
			keys = append(keys, s.key)
		}
	}

	if !reflect.DeepEqual(c.Rules, next.Rules) {
		keys = append(keys, rulesKey)
	}
	return keys
}
