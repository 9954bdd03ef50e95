//go:build linux || darwin || freebsd || netbsd || openbsd

package renew

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"github.com/waxwing-mq/waxwing/identity"
)

// CheckWritable returns an error if this process could not replace the files. It writes nothing.
func (f Files) CheckWritable() error {
	const write = 2 // W_OK of access(2)
	for _, file := range []string{f.Cert, f.Key} {
		dir := filepath.Dir(identity.ResolveLinks(file))
		if err := syscall.Access(dir, write); err != nil {
			return fmt.Errorf("the directory %s must be writable: %w", dir, err)
		}
	}
	return nil
}

func isOfRoot(file os.FileInfo) bool { return file.Sys().(*syscall.Stat_t).Uid == 0 }
