//go:build linux || darwin || freebsd

package safefile

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	root        = 0
	linksMax    = 40 // in one path, as in Linux
	folderFlags = searchOnly | unix.O_DIRECTORY | unix.O_CLOEXEC
)

// OpenFile is like os.OpenFile.
func OpenFile(name string, flags int, mode fs.FileMode) (*os.File, error) {
	if os.Geteuid() != root {
		return os.OpenFile(name, flags, mode)
	}

	var fd int
	err := walkTo(name, flags&os.O_EXCL == 0, func(w *walk, last string) (err error) {
		fd, err = w.open(last, flags, mode)
		return err
	})
	if err != nil {
		return nil, pathError("open", name, err)
	}
	return os.NewFile(uintptr(fd), name), nil
}

// Mkdir is like os.Mkdir.
func Mkdir(name string, mode fs.FileMode) error {
	if os.Geteuid() != root {
		return os.Mkdir(name, mode)
	}

	err := walkTo(name, false, func(w *walk, last string) error { return unix.Mkdirat(w.dir, last, uint32(mode.Perm())) })
	return pathError("mkdir", name, err)
}

// Remove is like os.Remove, for a file.
func Remove(name string) error {
	if os.Geteuid() != root {
		return os.Remove(name)
	}

	err := walkTo(name, false, func(w *walk, last string) error { return unix.Unlinkat(w.dir, last, 0) })
	return pathError("remove", name, err)
}

// Rename is like os.Rename.
func Rename(from, to string) error {
	if os.Geteuid() != root {
		return os.Rename(from, to)
	}

	err := walkTo(from, false, func(source *walk, oldName string) error {
		return walkTo(to, false, func(target *walk, newName string) error {
			return unix.Renameat(source.dir, oldName, target.dir, newName)
		})
	})
	return pathError("rename "+from, to, err)
}

// Link is like os.Link.
func Link(from, to string) error {
	if os.Geteuid() != root {
		return os.Link(from, to)
	}

	err := walkTo(from, false, func(source *walk, oldName string) error {
		return walkTo(to, false, func(target *walk, newName string) error {
			return unix.Linkat(source.dir, oldName, target.dir, newName, 0)
		})
	})
	return pathError("link "+from, to, err)
}

// EvalSymlinks is like filepath.EvalSymlinks.
func EvalSymlinks(name string) (target string, err error) {
	if os.Geteuid() != root {
		return filepath.EvalSymlinks(name)
	}

	err = walkTo(name, true, func(w *walk, last string) error {
		target = filepath.Join(w.path, last)
		return unix.Fstatat(w.dir, last, new(unix.Stat_t), unix.AT_SYMLINK_NOFOLLOW)
	})
	return target, pathError("open", name, err)
}

// CheckNamedIn applies the rule for links to a name that was read from the file list. If that file or its folder is
// another user's, root takes only names within the folder, and files of that user.
func CheckNamedIn(list, name string) error {
	folder := filepath.Dir(list)
	relative, err := filepath.Rel(folder, name)
	if os.Geteuid() != root || err == nil && filepath.IsLocal(relative) {
		return nil
	}

	for _, path := range []string{folder, list} {
		var author, named unix.Stat_t
		if err := unix.Stat(path, &author); err != nil {
			return pathError("stat", path, err)
		}
		if isTrusted(author.Uid) {
			continue
		}

		if err := unix.Stat(name, &named); err != nil || named.Uid != author.Uid {
			return fmt.Errorf("user %d controls %s, and it names a file that is not that user's; if root should use "+
				"that file, name it with a flag", author.Uid, list)
		}
	}
	return nil
}

func pathError(operation, name string, err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{Op: operation, Path: name, Err: err}
}

// walk is a position on the way along a path.
type walk struct {
	dir         int    // an open folder
	path        string // of that folder, without links
	shared      bool   // another user can rename something in this folder, or in one on the way to it
	othersWrite bool   // another user can move something into this folder
	links       int
}

// walkTo opens the folder that has the last part of a name, and calls use. With followLast, that part is no link.
func walkTo(name string, followLast bool, use func(w *walk, last string) error) error {
	for {
		w := &walk{dir: unix.AT_FDCWD}
		last, err := w.follow(name, followLast)
		if err == nil {
			err = use(w, last)
		}
		w.close()

		if !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}

func (w *walk) close() {
	if w.dir != unix.AT_FDCWD {
		_ = unix.Close(w.dir)
	}
}

func (w *walk) follow(name string, followLast bool) (last string, err error) {
	if name == "" {
		return "", unix.ENOENT
	}

	parts := partsOf(name)
	for len(parts) > 1 || followLast {
		part := parts[0]
		target, err := w.readLink(part)
		switch {
		case err != nil:
			return "", err
		case target != "":
			parts = append(partsOf(target), parts[1:]...)
		case len(parts) == 1:
			return part, nil
		default:
			if err := w.enter(part); err != nil {
				return "", err
			}
			parts = parts[1:]
		}
	}
	return parts[0], nil
}

// partsOf splits a path. The first part is "/" or ".".
func partsOf(path string) []string {
	start := "."
	if filepath.IsAbs(path) {
		start = "/"
	}
	return append([]string{start}, strings.FieldsFunc(path, func(r rune) bool { return r == '/' })...)
}

var errPipe = errors.New("it is a named pipe in a directory that another user controls; remove it")

// open opens the last part of a path.
func (w *walk) open(last string, flags int, mode fs.FileMode) (int, error) {
	flags |= w.noFollow() | unix.O_CLOEXEC
	if !w.shared {
		return unix.Openat(w.dir, last, flags, uint32(mode.Perm()))
	}

	// With a named pipe, one user could stop an agent that serves many. Files ignore O_NONBLOCK.
	fd, err := unix.Openat(w.dir, last, flags|unix.O_NONBLOCK, uint32(mode.Perm()))
	if err != nil {
		return fd, err
	}

	var stat unix.Stat_t
	if err := unix.Fstat(fd, &stat); err != nil || stat.Mode&unix.S_IFMT == unix.S_IFIFO {
		_ = unix.Close(fd)
		return -1, cmp.Or(err, errPipe)
	}
	return fd, nil
}

func (w *walk) enter(part string) error {
	dir, err := unix.Openat(w.dir, part, folderFlags|w.noFollow(), 0)
	if err != nil {
		return err
	}
	w.close()
	w.dir = dir

	if part == "/" {
		w.path = ""
	}
	w.path = filepath.Join(w.path, part)

	var stat unix.Stat_t
	if err := unix.Fstat(dir, &stat); err != nil {
		return err
	}

	w.othersWrite = stat.Mode&unix.S_IWOTH != 0 || stat.Mode&unix.S_IWGRP != 0 && stat.Gid != root
	isSticky := stat.Mode&unix.S_ISVTX != 0
	w.shared = w.shared || !isTrusted(stat.Uid) || w.othersWrite && !isSticky
	return nil
}

// readLink returns the target of a link that root may follow, or "" if part is no link.
func (w *walk) readLink(part string) (string, error) {
	var before, after unix.Stat_t
	err := unix.Fstatat(w.dir, part, &before, unix.AT_SYMLINK_NOFOLLOW)
	if err != nil || before.Mode&unix.S_IFMT != unix.S_IFLNK || w.isInRootsProcess() {
		return "", nil // The use of part reports the error, if it matters.
	}

	w.links++
	if w.links > linksMax {
		return "", unix.ELOOP
	}

	buffer := make([]byte, unix.PathMax)
	n, err := unix.Readlinkat(w.dir, part, buffer)
	if err != nil {
		return "", err
	}
	target := string(buffer[:n])

	// The owner must be that of the link which was read.
	err = unix.Fstatat(w.dir, part, &after, unix.AT_SYMLINK_NOFOLLOW)
	if err != nil || before.Ino != after.Ino || before.Ctim != after.Ctim {
		return w.readLink(part)
	}

	if !isTrusted(before.Uid) || (w.shared || w.othersWrite) && !filepath.IsLocal(target) {
		return "", fmt.Errorf("%s is a symlink: %w", filepath.Join(w.path, part), ErrLink)
	}
	return target, nil
}

// isInRootsProcess reports whether the folder describes a process of root. Only the kernel can follow the links there,
// such as the one behind /dev/stdin.
func (w *walk) isInRootsProcess() bool { return !w.shared && processFolder.MatchString(w.path) }

var processFolder = regexp.MustCompile(`^/proc/\d+(/fd)?$`)

func (w *walk) noFollow() int {
	if w.isInRootsProcess() {
		return 0
	}
	return unix.O_NOFOLLOW
}

// isTrusted also trusts the owner of "/". In a user namespace, that is how the real root appears.
func isTrusted(uid uint32) bool {
	var top unix.Stat_t
	return uid == root || unix.Stat("/", &top) == nil && uid == top.Uid
}
