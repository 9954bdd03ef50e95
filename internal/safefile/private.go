package safefile

import "path/filepath"

// IgnoreFile keeps git from staging the files of a folder.
const IgnoreFile = ".gitignore"

// MkdirPrivate creates a folder for private keys, and any missing parents. Only its owner may open it, and git ignores
// it. A folder that exists stays as it is, because it may be the user's project.
func MkdirPrivate(name string) error {
	if isDir(name) {
		return Check(name)
	}
	if err := MkdirAll(name, 0o700); err != nil {
		return err
	}
	return HideFromGit(name)
}

// HideFromGit makes git ignore everything in a folder.
func HideFromGit(dir string) error {
	return WriteFile(filepath.Join(dir, IgnoreFile), []byte("*\n"), 0o600)
}
