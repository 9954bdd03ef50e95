package cert

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity"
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

// During a change of the root, the agent may be killed between writing the roots and its first certificate.
func TestTheAgentOfATokenKnowsTheRootsThatItHasLeft(t *testing.T) {
	dir := t.TempDir()
	e := exchanger{files: filesOf(filepath.Join(dir, "tls.crt")), roots: filepath.Join(dir, "roots.crt"),
		brokers: client.Options{CAFile: filepath.Join(dir, "ca.crt")}}
	old := identitytest.New(t).RootsPEM()
	both := slices.Concat(old, identitytest.New(t).RootsPEM())

	if err := errors.Join(os.WriteFile(e.roots, both, 0o600), os.WriteFile(e.brokers.CAFile, old, 0o600)); err != nil {
		t.Fatal(err)
	}

	if err := e.prepareAgent(agentFlags{}); err != nil {
		t.Errorf("the agent does not start: %v", err)
	}
	if e.dropsRoots(&identity.Credentials{CAPEM: both}) {
		t.Error("a root that the brokers have sent counts as that of another CA")
	}
	if !e.dropsRoots(&identity.Credentials{CAPEM: old}) {
		t.Error("a root that neither the CA file nor the brokers have would be overwritten")
	}
}
