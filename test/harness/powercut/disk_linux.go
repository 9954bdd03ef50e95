package powercut

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"

	"golang.org/x/sys/unix"
)

// mountOptions delay the kernel's write-back: without an fsync, nothing reaches the device for minutes, so nothing is
// in a copy by luck.
const mountOptions = "noinit_itable,commit=300"

// Disk is an ext4 file system in an image file, mounted.
type Disk struct {
	Dir string // where it is mounted

	image string
	loop  *loop

	reservedFor int // the user who can use the reserved blocks
}

// NewDisk creates a sparse image with an empty file system, creates dir, and mounts the image there.
func NewDisk(image, dir string, bytes int64) (*Disk, error) {
	return newDisk(image, dir, bytes, 0, inodes)
}

// newDisk is NewDisk with a percentage of blocks that only root can use.
func newDisk(image, dir string, bytes int64, reservedPercent, inodes int) (*Disk, error) {
	f, err := os.OpenFile(image, os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("new disk: %w", err)
	}
	if err := errors.Join(f.Truncate(bytes), f.Close()); err != nil {
		return nil, fmt.Errorf("new disk: %w", err)
	}

	// The file is all zeros, so tables and journal need no zeros written.
	mkfs := exec.Command("mkfs.ext4", "-q", "-F", "-m", strconv.Itoa(reservedPercent), "-N", strconv.Itoa(inodes), "-E",
		"lazy_itable_init=1,lazy_journal_init=1,nodiscard", image)
	if out, err := mkfs.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("new disk: mkfs.ext4: %w: %s", err, out)
	}
	return Mount(image, dir)
}

// inodes is the number of files that a disk can hold.
const inodes = 4096

// Mount creates dir and mounts an image there. That replays the journal of the file system, as after a power cut.
func Mount(image, dir string) (*Disk, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("mount image: %w", err)
	}

	l, err := attach(image)
	if err != nil {
		return nil, err
	}
	defer l.file.Close() // from here on the mount keeps it

	if err := unix.Mount(l.device, dir, "ext4", unix.MS_NOATIME, mountOptions); err != nil {
		return nil, fmt.Errorf("mount %s on %s: %w", l.device, dir, err)
	}
	return &Disk{Dir: dir, image: image, loop: l}, nil
}

// cutTries bounds how often a copy is begun again because the kernel wrote meanwhile.
const cutTries = 20

// Cut simulates a power cut: it copies the image without the data that the file system has only in memory. Writers must
// be stopped. If the kernel writes during the copy, Cut starts again.
func (d *Disk) Cut(to string) error {
	for range cutTries {
		before, err := d.loop.counters()
		if err != nil {
			return err
		}
		if err := copySparse(d.image, to); err != nil {
			return fmt.Errorf("copy image: %w", err)
		}

		after, err := d.loop.counters()
		if err != nil {
			return err
		}
		if before == after && after.inFlight == 0 {
			return nil
		}
	}
	return fmt.Errorf("copy image: the disk was written to in each of %d tries; does the broker stand still?", cutTries)
}

// Discard unmounts the disk and removes its image. Unwritten data is dropped.
func (d *Disk) Discard() error {
	if d == nil {
		return nil
	}

	_ = shutdown(d.Dir) // It only saves the time to write the data.
	return errors.Join(d.Unmount(), os.Remove(d.image), os.Remove(d.Dir))
}

// Unmount unmounts the disk, and keeps its image. A disk that is still in use follows when its last user leaves.
func (d *Disk) Unmount() error {
	err := unix.Unmount(d.Dir, 0)
	if errors.Is(err, unix.EBUSY) {
		err = unix.Unmount(d.Dir, unix.MNT_DETACH)
	}
	if err != nil {
		return fmt.Errorf("unmount %s: %w", d.Dir, err)
	}
	return nil
}

// LosePower drops what the file system has only in memory, and returns the disk as it is after a reboot. Its users must
// have ended.
func (d *Disk) LosePower() (*Disk, error) {
	if err := shutdown(d.Dir); err != nil {
		return nil, fmt.Errorf("shut down %s: %w", d.Dir, err)
	}
	if err := d.Unmount(); err != nil {
		return nil, err
	}
	return Mount(d.image, d.Dir)
}

// FS_IOC_SHUTDOWN and its flag, which golang.org/x/sys does not name.
const (
	fsShutdown           = 0x8004587d
	fsShutdownNoLogFlush = 2
)

// shutdown makes the file system forget what it has not written.
func shutdown(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	return unix.IoctlSetPointerInt(int(f.Fd()), fsShutdown, fsShutdownNoLogFlush)
}
