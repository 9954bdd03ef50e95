package main

import (
	"cmp"
	"runtime/debug"
)

// release is the latest version in this source; `make version` sets it.
const release = "v0.2.0-alpha.1"

// version is set by the linker.
var version string

// programVersion returns the version that the linker has set, or else the one that `go install` has fetched. A plain
// build in a checkout returns release.
func programVersion() string {
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Sum != "" {
		return cmp.Or(version, info.Main.Version)
	}
	return cmp.Or(version, release)
}
