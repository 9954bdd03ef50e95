package cert

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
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
