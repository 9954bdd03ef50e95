package safefile

import (
	"errors"
	"os"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

// The owner of a folder keeps exchanging a real folder in it for a link.
func TestALinkCannotSlipIn(t *testing.T) {
	if os.Geteuid() != root {
		t.Skip("this test needs root")
	}

	t.Chdir(t.TempDir())
	err := errors.Join(os.MkdirAll("home/real", 0o700), os.Mkdir("precious", 0o700),
		os.Symlink("../precious", "home/link"), os.Chown("home", 65534, 65534))
	if err != nil {
		t.Fatal(err)
	}

	var attacker sync.WaitGroup
	t.Cleanup(attacker.Wait)
	attacker.Go(func() {
		for t.Context().Err() == nil {
			_ = unix.Renameat2(unix.AT_FDCWD, "home/real", unix.AT_FDCWD, "home/link", unix.RENAME_EXCHANGE)
		}
	})

	for range 500 {
		_ = WriteFile("home/real/file", nil, 0o600)
		_ = MkdirAll("home/link/folder", 0o700)
	}
	if created, _ := os.ReadDir("precious"); len(created) > 0 {
		t.Errorf("the link was followed: %v", created)
	}
}
