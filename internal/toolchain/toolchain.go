package toolchain

import (
	"fmt"
	"go/version"
	"runtime"
	"strings"
)

// Pinned is the toolchain that go.mod names.
const Pinned = "go1.27.3"

// ServesHTTP2 reports whether this program may serve HTTP/2. With an older net/http, any client can cause a fatal error
// that no recover catches, by changing the size of the header table during its requests.
// See https://pkg.go.dev/vuln/GO-2026-6617.
func ServesHTTP2() bool { return HasSafeHTTP2(runtime.Version()) }

// HasSafeHTTP2 reports whether a Go has the fix for GO-2026-6617. goVersion is in the form of runtime.Version. One that
// cannot be read counts as unsafe.
func HasSafeHTTP2(goVersion string) bool {
	// Vendors and experiments add a suffix, as in "go1.26.9 (Red Hat 1.26.9-1)".
	release, _, _ := strings.Cut(goVersion, " ")

	if version.Lang(release) == "go1.26" {
		return version.Compare(release, "go1.26.9") >= 0
	}

	return version.Compare(release, "go1.27.2") >= 0
}

// NoHTTP2Reason tells an operator why ServesHTTP2 is false, and what to do.
func NoHTTP2Reason() string {
	return fmt.Sprintf("this build serves HTTPS without HTTP/2, because a client can crash the HTTP/2 server of %s "+
		"(GO-2026-6617); build it with: GOTOOLCHAIN=%s go build ./cmd/waxwing", runtime.Version(), Pinned)
}
