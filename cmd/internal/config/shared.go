package config

import (
	"encoding/json"
	"maps"
	"net"
	"slices"
	"strings"
)

// sharedKeys are the keys that all nodes of a cluster should have alike. One that ends with a dot is a whole section.
// The other keys describe one node, its machine or its certificate.
var sharedKeys = []string{
	"listen.", "advertise.kafka", "kafka.",
	"cluster.replace_lost_nodes", "cluster.accept_new_nodes", "cluster.election_timeout",
	"tls.server_cert", "tls.server_key", "tls.client_usage", "tls.crl", "tls.crl_urls", "tls.crl_expired",
	"identity.", "issuer.hosts", "limits.",
	"storage.segment_bytes", "storage.segment_age", "storage.retention_interval", "storage.erase_within",
	"encryption.", "archive.", "audit.changes_max_age",
}

// withheldKeys are the shared keys whose values never travel. An advertised address fits only one node. A command may
// have a secret among its arguments, and no node must be able to choose what another host runs.
var withheldKeys = []string{"advertise.kafka", "encryption.key_command"}

// Withheld stands for a value that the operator must copy by hand.
const Withheld = "null"

// sharedValueBytesMax keeps the status of a whole cluster within one frame. A longer value is withheld.
const sharedValueBytesMax = 16 << 10

// Shared has the shared settings of one node by key: its ports, and the others that differ from their defaults. Each
// value is one line of JSON, and thus also YAML.
type Shared map[string]string

func isShared(key string) bool {
	isKnown := key == rulesKey || key == issuersKey ||
		slices.ContainsFunc(Default().settings(), func(s setting) bool { return s.key == key })
	section, _, _ := strings.Cut(key, ".")
	return isKnown && (slices.Contains(sharedKeys, key) || slices.Contains(sharedKeys, section+"."))
}

// SharedSettings returns protocol.NodeFigures.Settings for a node that has started with c. reloaded is the last
// configuration that it has loaded, which is c at first.
func (c *Config) SharedSettings(reloaded *Config) []string {
	shared := Shared{}
	defaults := Default().settings()
	latest := reloaded.settings()
	for i, s := range c.settings() {
		if slices.Contains(reloadable, s.key) {
			s = latest[i]
		}

		switch {
		case strings.HasPrefix(s.key, "listen."):
			shared.put(s.key, withoutHost(s.get()))
		case s.get() == defaults[i].get():
		case s.list != nil:
			shared.put(s.key, *s.list)
		default:
			shared.put(s.key, s.get())
		}
	}

	var rules, issuers []map[string]any
	for _, r := range c.Rules {
		rules = append(rules, map[string]any{"from": r.From, "match": r.Match, "node": r.Node})
	}
	for _, issuer := range reloaded.Issuers {
		issuers = append(issuers, map[string]any{"spki": issuer.SPKI, "identities": issuer.Identities})
	}

	if len(rules) > 0 {
		shared.put(rulesKey, rules)
	}
	if len(issuers) > 0 {
		shared.put(issuersKey, issuers)
	}
	return shared.Lines()
}

// withoutHost returns :PORT, because the host of a listener is an address of one machine.
func withoutHost(address string) string {
	_, port, err := net.SplitHostPort(address)
	if err != nil {
		return ""
	}
	return ":" + port
}

// ParseShared reads protocol.NodeFigures.Settings. They come from the network and go into a configuration file, so it
// drops the keys that are not shared, and encodes each value afresh.
func ParseShared(lines []string) Shared {
	shared := Shared{}
	for _, line := range lines {
		key, text, _ := strings.Cut(line, ": ")

		var value any
		if err := json.Unmarshal([]byte(text), &value); err == nil {
			shared.put(key, value)
		}
	}
	return shared
}

// put stores a value if its key is shared.
func (s Shared) put(key string, value any) {
	if !isShared(key) {
		return
	}

	var text strings.Builder
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false) // People read the value, and patterns of identities have the character >.
	err := encoder.Encode(value)

	s[key] = strings.TrimSpace(text.String())
	if err != nil || text.Len() > sharedValueBytesMax || slices.Contains(withheldKeys, key) {
		s[key] = Withheld
	}
}

// Keys returns the keys, sorted.
func (s Shared) Keys() []string { return slices.Sorted(maps.Keys(s)) }

// Lines returns KEY: VALUE for each key.
func (s Shared) Lines() (lines []string) {
	for _, key := range s.Keys() {
		lines = append(lines, key+": "+s[key])
	}
	return lines
}

// Text returns the value of a key, or "" if it is missing or no text.
func (s Shared) Text(key string) string {
	var text string
	_ = json.Unmarshal([]byte(s[key]), &text) // After an error, text is still empty.
	return text
}
