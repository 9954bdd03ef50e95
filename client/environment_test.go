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
			unsetenv(t, name)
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
		ServerName: "n", TrustDomain: "d", AnyKeyMode: true, DisableDiscovery: true}
	if got, err := client.OptionsFromContext("shop"); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("context: %+v, %v", got, err)
	}

	want.Servers = []string{"b:7420", "c:2"}
	if got, err := client.OptionsFromEnv(); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("environment: %+v, %v", got, err)
	}

	o, err := client.OptionsFromContext("spire")
	check(t, err)
	if _, err := client.Dial(t.Context(), o); !errors.Is(err, client.ErrOptions) ||
		!strings.Contains(err.Error(), "workload.API") || o.Provider.String() != "unix:///agent" {
		t.Errorf("provider %v: %v", o.Provider, err)
	}

	// An empty name or variable must not lead to the selected context.
	if _, err := client.OptionsFromContext(""); !errors.Is(err, client.ErrOptions) {
		t.Errorf("an empty name: got %v, want ErrOptions", err)
	}

	for _, name := range []string{"WAXWING_CERT", "WAXWING_SERVER", "WAXWING_CONTEXT"} {
		t.Setenv(name, "")
		_, err := client.OptionsFromEnv()
		if !errors.Is(err, client.ErrOptions) || !strings.Contains(err.Error(), name) {
			t.Errorf("an empty %s: got %v, want ErrOptions with that name", name, err)
		}
		unsetenv(t, name)
	}
}

// unsetenv removes a variable until the test ends.
func unsetenv(t *testing.T, name string) {
	t.Setenv(name, "") // This restores it afterwards.
	check(t, os.Unsetenv(name))
}
