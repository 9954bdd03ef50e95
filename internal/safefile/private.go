package safefile

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// IgnoreFile keeps git from staging the files of a folder.
const IgnoreFile = ".gitignore"

// MkdirPrivate creates a folder for private keys, and any missing parents. Only its owner may open it, and git ignores
// it. A folder that exists keeps its mode, and is hidden from git only if it cannot be the user's project.
func MkdirPrivate(name string) error {
	if err := MkdirAll(name, 0o700); err != nil {
		return err
	}
	if mayBeProject(name) {
		return nil
	}
	return HideFromGit(name)
}

// mayBeProject reports whether dir is the working directory, or has anything but folders that git ignores.
func mayBeProject(dir string) bool {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return true
	}

	here, _ := os.Stat(".") // SameFile accepts nil
	there, _ := os.Stat(dir)
	return os.SameFile(here, there) || slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		ignored, _ := os.ReadFile(filepath.Join(dir, e.Name(), IgnoreFile))
		return string(ignored) != ignoreAll
	})
}

const ignoreAll = "*\n"

// HideFromGit makes git ignore everything in a folder.
func HideFromGit(dir string) error {
	return WriteFile(filepath.Join(dir, IgnoreFile), []byte(ignoreAll), 0o600)
}
