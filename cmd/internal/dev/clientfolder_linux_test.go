package dev

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func TestOnlyTheOwnerOfTheClientFolderCanReadTheKey(t *testing.T) {
	owner := os.Geteuid()
	if owner == 0 {
		owner = 1000
	}

	shared := &clientFolder{dir: t.TempDir()}
	if err := os.Chown(shared.dir, owner, -1); err != nil {
		t.Fatal(err)
	}
	files, err := Prepare(t.TempDir(), NodeNames(1))
	if err != nil {
		t.Fatal(err)
	}
	if err := shared.write(files); err != nil {
		t.Fatal(err)
	}

	names, _ := filepath.Glob(filepath.Join(shared.dir, "*"))
	secrets := 0
	for _, name := range names {
		text, _ := os.ReadFile(name)
		if !strings.Contains(string(text), "PRIVATE KEY") {
			continue
		}

		secrets++
		var stat syscall.Stat_t
		if err := syscall.Stat(name, &stat); err != nil || stat.Mode&0o777 != 0o600 || int(stat.Uid) != owner {
			t.Errorf("%s has mode %o and owner %d, want 600 and %d: %v", name, stat.Mode&0o777, stat.Uid, owner, err)
		}
	}
	if secrets != 2 {
		t.Errorf("%d files have the key, want me.key and kafka.properties", secrets)
	}
}
