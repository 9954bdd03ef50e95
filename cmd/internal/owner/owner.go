package owner

import (
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/waxwing-mq/waxwing/internal/safefile"
)

const root = 0

// account is the user and the group of a file.
type account struct{ uid, gid int }

func accountOf(info os.FileInfo) account {
	stat := info.Sys().(*syscall.Stat_t)
	return account{int(stat.Uid), int(stat.Gid)}
}

// Become makes the whole process act as the owner of dir, until it ends. A missing dir counts as that of its parent's
// owner. sample names a file that the folder's user creates in it. Become does nothing unless root runs the process.
// Read keys and other input first, because the owner may have no access to them.
func Become(dir, sample string) error {
	if os.Geteuid() != root {
		return nil
	}

	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}

	owner, err := find(dir, sample)
	if err != nil || owner.uid == root {
		return err
	}

	if err := owner.assume(); err != nil {
		return fmt.Errorf("act as user %d, who owns %s: %w; run the command as that user", owner.uid, dir, err)
	}

	_, err = os.Stat(dir)
	if errors.Is(err, os.ErrPermission) {
		return fmt.Errorf("%s belongs to user %d, who cannot access one of its parent directories; grant that access, or "+
			"run the command where the broker runs, such as in its container", dir, owner.uid)
	}
	return nil
}

// Differs reports whether root runs the process, and dir belongs to another user.
func Differs(dir string) bool {
	info, err := os.Stat(dir)
	return err == nil && os.Geteuid() == root && accountOf(info).uid != root
}

// find returns the account that uses dir.
func find(dir, sample string) (account, error) {
	info, err := os.Stat(dir)
	if errors.Is(err, os.ErrNotExist) {
		info, err = os.Stat(filepath.Dir(dir))
	}
	if err != nil {
		return account{}, fmt.Errorf("data directory %s: %w", dir, err)
	}
	owner := accountOf(info)

	info, err = os.Lstat(filepath.Join(dir, sample))
	switch {
	case err != nil: // nobody has used the folder yet
	case owner.uid == root: // a volume may belong to root, and let the service write through its group
		owner = accountOf(info)
	case owner.uid != accountOf(info).uid:
		return account{}, fmt.Errorf("%[1]s belongs to user %[2]d, but its file %[3]s to user %[4]d; first give all of it "+
			"to the user who runs the broker: chown -R USER: %[1]s", dir, owner.uid, sample, accountOf(info).uid)
	}

	// With a link, a user could choose whose rights the command gets.
	return owner, safefile.Check(dir)
}

// assume changes only the effective IDs. So the audit log still names root, and the user cannot trace the process to
// read its keys.
func (a account) assume() error {
	groups := a.groups()
	if err := syscall.Setgroups(groups); err != nil {
		return err
	}
	if err := syscall.Setegid(groups[0]); err != nil {
		return err
	}
	return syscall.Seteuid(a.uid)
}

// groups returns the user's groups, the primary one first. A user whom the system does not know, such as that of a
// container, gets the group of the file.
func (a account) groups() []int {
	var groups []int
	known, err := user.LookupId(strconv.Itoa(a.uid))
	if err == nil {
		others, _ := known.GroupIds() // without them, the process only has fewer rights
		for _, text := range append([]string{known.Gid}, others...) {
			if gid, err := strconv.Atoi(text); err == nil {
				groups = append(groups, gid)
			}
		}
	}

	if len(groups) == 0 {
		return []int{a.gid}
	}
	return groups
}
