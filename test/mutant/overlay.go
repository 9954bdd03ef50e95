package mutant

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

var patchedFile = regexp.MustCompile(`(?m)^--- (\S+)\n\+\+\+ b/(\S+)`)

// overlay applies the patch to copies of its files in dir. It returns a file for the -overlay flag of the go command,
// with which a build in root reads these copies.
func (m *Mutant) overlay(ctx context.Context, root, dir string) (string, error) {
	replace := map[string]string{}
	for _, match := range patchedFile.FindAllStringSubmatch(string(m.patch), -1) {
		name := match[2]
		replace[name] = filepath.Join(dir, name)
		if match[1] == "/dev/null" { // a new file
			continue
		}
		if err := copyFile(filepath.Join(root, name), replace[name]); err != nil {
			return "", err
		}
	}

	if err := m.git(ctx, dir, "apply", "-"); err != nil {
		return "", err
	}

	text, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}

	file := filepath.Join(dir, "overlay.json")
	return file, os.WriteFile(file, text, 0o600)
}

func copyFile(from, to string) error {
	b, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
		return err
	}
	return os.WriteFile(to, b, 0o600)
}

// Applies says whether the patch fits the tree at root, and changes nothing.
func (m *Mutant) Applies(ctx context.Context, root string) error {
	return m.git(ctx, root, "apply", "--check", "-")
}

func (m *Mutant) git(ctx context.Context, root string, args ...string) error {
	cmd := exec.CommandContext(ctx, "git", args...)
	cmd.Dir, cmd.Stdin = root, bytes.NewReader(m.patch)
	// a copy is no part of another repository
	cmd.Env = append(os.Environ(), "GIT_CEILING_DIRECTORIES="+filepath.Dir(root))
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: git %s: %w: %s", m.File, strings.Join(args, " "), err, bytes.TrimSpace(out))
	}
	return nil
}
