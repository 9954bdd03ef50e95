package powercut

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"

	"golang.org/x/sys/unix"
)

const (
	nobody     = 65534
	fillerFile = "filler"
)

// AsUser is the launch.Options.Under that runs a program as an ordinary user, who cannot use the reserved blocks of a
// disk. The program keeps its access to the files of the test, which belong to root.
var AsUser = []string{"setpriv", fmt.Sprint("--reuid=", nobody), fmt.Sprint("--regid=", nobody), "--clear-groups",
	"--inh-caps=+dac_override,+chown,+fowner", "--ambient-caps=+dac_override,+chown,+fowner", "--pdeathsig=keep"}

// NewUserDisk is NewDisk for the data directory of a program that runs AsUser. As by default, ext4 reserves 5 % of the
// blocks for root.
func NewUserDisk(image, dir string, bytes int64) (*Disk, error) {
	d, err := newDisk(image, dir, bytes, 5, 16*inodes)
	if err != nil {
		return nil, err
	}

	err = errors.Join(os.Remove(filepath.Join(dir, "lost+found")), os.Chmod(dir, 0o700), os.Chown(dir, nobody, nobody))
	if err != nil {
		return nil, errors.Join(err, d.Discard())
	}
	return d, nil
}

// WithoutReserve is the launch.Options.Under that runs a program as root, but without the capability to use the blocks
// that are reserved for another user.
var WithoutReserve = []string{"setpriv", "--bounding-set=-sys_resource", "--inh-caps=-sys_resource", "--pdeathsig=keep"}

// SwapUsers gives the directory of a NewUserDisk to root, and the reserved blocks to the ordinary user. A program that
// runs WithoutReserve then finds the disk as an ordinary user would, and can share its files with commands of root.
func (d *Disk) SwapUsers() error {
	d.reservedFor = nobody
	err := unix.Mount("", d.Dir, "", unix.MS_REMOUNT|unix.MS_NOATIME, fmt.Sprint(mountOptions, ",resuid=", nobody))
	return errors.Join(err, os.Chown(d.Dir, 0, 0))
}

// Leave takes the space that ordinary users can use, except for the given bytes.
func (d *Disk) Leave(bytes int64) error {
	var space unix.Statfs_t
	if err := unix.Statfs(d.Dir, &space); err != nil {
		return err
	}

	f, err := os.Create(filepath.Join(d.Dir, fillerFile))
	if err != nil {
		return err
	}
	defer f.Close()
	return unix.Fallocate(int(f.Fd()), 0, 0, int64(space.Bavail)*int64(space.Bsize)-bytes)
}

// Fill takes every free block, including the reserved ones. Another call takes what has been freed since.
func (d *Disk) Fill() error {
	f, err := os.OpenFile(filepath.Join(d.Dir, fillerFile), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()

	// ext4 looks at the file system user of the thread.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := unix.Setfsuid(d.reservedFor); err != nil {
		return err
	}
	defer func() { _ = unix.Setfsuid(0) }() // root may always return

	for step := int64(1 << 30); step >= 1<<10; {
		info, err := f.Stat()
		if err != nil {
			return err
		}

		err = unix.Fallocate(int(f.Fd()), 0, info.Size(), step)
		if errors.Is(err, unix.ENOSPC) {
			step /= 4
		} else if err != nil {
			return fmt.Errorf("fill %s: %w", d.Dir, err)
		}
	}
	return nil
}

// Free undoes Leave and Fill.
func (d *Disk) Free() error { return os.Remove(filepath.Join(d.Dir, fillerFile)) }
