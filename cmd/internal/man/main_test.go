package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestManPagesAreWritten(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "man1")
	if err := run([]string{"v1.2.3", filepath.Dir(dir)}); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{"waxwing.1": "Exit codes", "waxwing-pub.1": "--rate",
		"waxwing-policy-apply.1": "waxwing v1.2.3", "waxwing-cert-issue.1": "--output", "waxwing-completion.1": "bash",
		"../completions/waxwing.zsh": "#compdef waxwing"} {
		if page, err := os.ReadFile(filepath.Join(dir, name)); err != nil || !strings.Contains(string(page), want) {
			t.Errorf("%s does not have %q: %v", name, want, err)
		}
	}
}
