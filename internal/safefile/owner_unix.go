//go:build unix

package safefile

import (
	"errors"
	"os"
	"syscall"
)

// CopyOwner gives file the owner and group of model, so that a service can read a key that root has written. Only root
// may change the owner, so for other users it just tries to set the group.
func CopyOwner(file *os.File, model os.FileInfo) error {
	owner := model.Sys().(*syscall.Stat_t)
	if err := file.Chown(int(owner.Uid), int(owner.Gid)); !errors.Is(err, os.ErrPermission) {
		return err
	}
	_ = file.Chown(-1, int(owner.Gid))
	return nil
}
