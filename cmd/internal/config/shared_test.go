package config

import (
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// A new key must be put either here or into sharedKeys.
func TestEachKeyIsSharedOrOfOneNode(t *testing.T) {
	want := strings.Fields(`node.id node.data_dir node.zone node.memory_bytes trust_domain advertise.client
		advertise.peer cluster.bootstrap_expect cluster.join tls.cert tls.key tls.key_mode tls.renewal tls.ca
		tls.workload_api issuer.file issuer.passphrase_file issuer.nodes policy.file policy.reload storage.guard_bytes
		storage.stall_reject storage.stall_end storage.scrub_bytes_per_second storage.scrub_interval log.level log.format
		audit.file audit.file_bytes`)

	var got []string
	for _, s := range Default().settings() {
		if !isShared(s.key) {
			got = append(got, s.key)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("these keys are not shared: %v, want %v", got, want)
	}
}

// loadWith loads the required settings, followed by some lines.
func loadWith(t *testing.T, lines ...string) *Config {
	t.Helper()
	const required = "node: {id: n1, data_dir: /data}\ntrust_domain: example.org\ntls: {cert: /c, key: /k, ca: /r}\n" +
		"advertise.client: n1:7420\n"

	file := filepath.Join(t.TempDir(), "waxwing.yaml")
	if err := os.WriteFile(file, []byte(required+strings.Join(lines, "\n")), 0o600); err != nil {
		t.Fatal(err)
	}

	c, err := Load(file, func(string) string { return "" }, nil)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestSharedSettingsMeanTheSameOnAnotherNode(t *testing.T) {
	first := loadWith(t, `listen: {kafka: ":9093", https: ""}`, "limits.in_flight_bytes: 128MiB",
		"tls.crl_urls: ['http://ca/crl?a=1,2&b']", "encryption.key_file: /etc/data.keys",
		`identity.rules: [{from: dns, match: "*.example.org"}]`,
		`identity.issuers: [{spki: "`+strings.Repeat("0a", 32)+`", identities: ["spiffe://example.org/>"]}]`)
	second := loadWith(t, ParseShared(first.SharedSettings(first)).Lines()...)

	for _, c := range []*Config{first, second} {
		c.origins = nil
		c.itemOrigins = nil
	}
	if !reflect.DeepEqual(first, second) {
		t.Errorf("got %+v, want %+v", second, first)
	}
}

func TestSharedSettingsAreThoseInForceAndHaveNoSecret(t *testing.T) {
	started := loadWith(t, "listen.client: 10.0.0.1:7000", "log.level: debug")
	reloaded := loadWith(t, "listen.kafka: :9093", "encryption.key_command: [fetch, --token, hunter2]")

	got := started.SharedSettings(reloaded)
	want := []string{"encryption.key_command: null", `listen.client: ":7000"`, `listen.https: ":7422"`,
		`listen.kafka: ""`, `listen.peer: ":7421"`}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAHostileNodeSetsOnlySharedKeys(t *testing.T) {
	got := ParseShared([]string{`encryption.key_command: ["sh"]`, `tls.ca: "/evil"`, "listen.x\ntls.ca: \"/evil\"",
		"archive.keep: \"1d\"\ntls.ca: /evil", "archive.recipients: [\n\"a\"]"}).Lines()

	want := []string{`archive.recipients: ["a"]`, "encryption.key_command: null"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
