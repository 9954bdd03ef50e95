package cli_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/broker/audit"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

func TestAChangeThatCannotBeAuditedIsReported(t *testing.T) {
	var stderr strings.Builder
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, audit.ChangesDir), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	(&cli.App{Stderr: &stderr}).AuditOffline(dir, "n1", "policy reset", "", nil)
	if !strings.Contains(stderr.String(), "missing from the audit log") {
		t.Errorf("got %q, want a warning", &stderr)
	}
}
