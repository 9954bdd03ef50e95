package cert

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
)

func TestTheAgentOfATokenOverwritesNoOtherFile(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{"admin.key": "a key", "token": "a.b.c", "empty.crt": ""} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	for file, isRefused := range map[string]bool{
		"tls.crt":   false,
		"empty.crt": false,
		"admin.pem": true, // its key would be admin.key
		"token":     true,
		".":         true,
		"roots.crt": true,
		"tls.key":   true,
	} {
		e := exchanger{files: filesOf(filepath.Join(dir, file)),
			roots: filepath.Join(dir, "roots.crt"), brokers: client.Options{TokenFile: filepath.Join(dir, "token")}}

		err := e.prepareAgent(agentFlags{})
		if (err != nil) != isRefused || isRefused && !strings.Contains(err.Error(), "name another file") {
			t.Errorf("%s: got the error %v; want a refusal: %t", file, err, isRefused)
		}
	}
}

func TestTheAgentOfATokenKeepsTheRootsOfAnotherCA(t *testing.T) {
	dir := t.TempDir()
	e := exchanger{files: filesOf(filepath.Join(dir, "tls.crt")), roots: filepath.Join(dir, "roots.crt"),
		brokers: client.Options{CAFile: filepath.Join(dir, "ca.crt")}}
	present := identitytest.New(t).RootsPEM()
	other := identitytest.New(t).RootsPEM()

	for _, c := range []struct {
		name      string
		caFile    []byte
		isRefused bool
	}{
		{"the same root", present, false},
		{"one more root", slices.Concat(present, other), false},
		{"another root", other, true},
	} {
		err := errors.Join(os.WriteFile(e.roots, present, 0o600), os.WriteFile(e.brokers.CAFile, c.caFile, 0o600))
		if err != nil {
			t.Fatal(err)
		}

		err = e.prepareAgent(agentFlags{})
		if (err != nil) != c.isRefused || c.isRefused && !strings.Contains(err.Error(), "other roots") {
			t.Errorf("%s: got the error %v; want a refusal: %t", c.name, err, c.isRefused)
		}
	}
}
