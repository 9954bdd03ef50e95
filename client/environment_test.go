package client_test

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
)

func TestOptionsFromEnvAndContext(t *testing.T) {
	for _, v := range os.Environ() {
		if name, _, _ := strings.Cut(v, "="); strings.HasPrefix(name, "WAXWING_") {
			t.Setenv(name, "")
		}
	}

	dir := t.TempDir()
	t.Setenv("WAXWING_CONFIG_DIR", dir)
	for _, err := range []error{errOf(client.OptionsFromEnv()), errOf(client.OptionsFromContext("typo"))} {
		if !errors.Is(err, client.ErrOptions) {
			t.Errorf("without settings: %v", err)
		}
	}

	check(t, os.WriteFile(filepath.Join(dir, "contexts.json"), []byte(`{"version": 1, "current": "shop", "contexts": {
		"shop": {"servers": ["a:1"], "cert": "c", "key": "/k", "ca": "/r", "server_name": "n", "server_trust_domain": "d"},
		"spire": {"servers": ["a:1"], "workload_api": "unix:///agent"}}}`), 0o600))
	t.Setenv("WAXWING_SERVER", "b, c:2")
	t.Setenv("WAXWING_KEY_MODE", "any")
	t.Setenv("WAXWING_DISCOVERY", "off")
	want := client.Options{Servers: []string{"a:1"}, CertFile: filepath.Join(dir, "c"), KeyFile: "/k", CAFile: "/r",
		ServerName: "n", TrustDomain: "d"}
	if got, err := client.OptionsFromContext(""); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("context: %+v, %v", got, err)
	}

	want.Servers, want.AnyKeyMode = []string{"b:7420", "c:2"}, true
	want.DisableDiscovery = true
	if got, err := client.OptionsFromEnv(); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("environment: %+v, %v", got, err)
	}

	o, err := client.OptionsFromContext("spire")
	check(t, err)
	if _, err := client.Dial(t.Context(), o); !errors.Is(err, client.ErrOptions) ||
		!strings.Contains(err.Error(), "workload.API") || o.Provider.String() != "unix:///agent" {
		t.Errorf("provider %v: %v", o.Provider, err)
	}
}
