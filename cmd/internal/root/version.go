package root

import (
	"cmp"
	"runtime/debug"
)

// Release is the latest version in this source; `make version` sets it.
const Release = "v0.4.0"

// programVersion returns the version that the linker has set, or else the one that `go install` has fetched. A plain
// build in a checkout returns Release.
func programVersion(linked string) string {
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Sum != "" {
		return cmp.Or(linked, info.Main.Version)
	}
	return cmp.Or(linked, Release)
}
