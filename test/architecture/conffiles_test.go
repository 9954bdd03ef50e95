package architecture_test

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"testing"
)

// TestPackagedConfigurationNeverChanges guards upgrades of the deb. Operators replace these files, and dpkg stops with
// a question if a package changes them too, even in a comment.
func TestPackagedConfigurationNeverChanges(t *testing.T) {
	texts := maps.Collect(files(t, "deploy/package/*.yaml"))
	for name, want := range map[string]string{
		"deploy/package/policy.yaml":  "c1edcf88cb101fdc0a246c665d2101a072652da59952d4eb90a9d282ddfb848e",
		"deploy/package/waxwing.yaml": "e94fbb729aa27d492e849737aef647e534fa75c04090271e5cb211d9011d4b41",
	} {
		if got := fmt.Sprintf("%x", sha256.Sum256([]byte(texts[name]))); got != want {
			t.Errorf("%s differs from the released file; change what `waxwing cluster init` writes instead", name)
		}
	}
}
