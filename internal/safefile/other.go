//go:build !(linux || darwin || freebsd)

package safefile

import (
	"os"
	"path/filepath"
)

// On these systems, no link is refused.
var (
	OpenFile     = os.OpenFile
	Mkdir        = os.Mkdir
	Remove       = os.Remove
	Rename       = os.Rename
	Link         = os.Link
	EvalSymlinks = filepath.EvalSymlinks
)

// CheckNamedIn refuses nothing on these systems.
func CheckNamedIn(list, name string) error { return nil }
