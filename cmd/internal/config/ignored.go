package config

import (
	"reflect"
	"slices"
	"strings"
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

// UnknownVariables returns the variables that begin like a setting but are none, such as WAXWING_LIMITS_TOPIC. They
// are no error, because Kubernetes makes such variables from the names of services.
func UnknownVariables(environment []string) (names []string) {
	known := map[string]bool{}
	prefixes := []string{Env(rulesKey), Env(issuersKey)} // only the file can set these
	for _, s := range Default().settings() {
		section, _, _ := strings.Cut(s.key, ".")
		prefixes = append(prefixes, Env(section+"."))
		known[Env(s.key)] = true
	}

	for _, variable := range environment {
		name, _, _ := strings.Cut(variable, "=")
		inSection := slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
		if inSection && !known[name] {
			names = append(names, name)
		}
	}
	return names
}
