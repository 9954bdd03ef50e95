package processtest

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"

	"github.com/waxwing-mq/waxwing/internal/launch"
)

// Cgroup is a memory cgroup of version 1 or 2.
type Cgroup struct{ dir string }

// NewCgroup makes a cgroup with a limit and without swap, or skips the test. Make it before the cluster, so that it is
// removed after the processes have ended.
func NewCgroup(t testing.TB, bytes int) *Cgroup {
	t.Helper()

	// In version 2, a cgroup with processes can have no children with limits.
	parent := "/sys/fs/cgroup"
	limit := "memory.max"
	swap := "memory.swap.max"
	noSwap := "0"
	own, _ := os.ReadFile("/proc/self/cgroup")
	if m := regexp.MustCompile(`(?m):memory:(.*)$`).FindSubmatch(own); m != nil {
		parent = "/sys/fs/cgroup/memory"
		limit = "memory.limit_in_bytes"
		swap = "memory.swappiness"
		if _, err := os.Stat(parent + string(m[1])); err == nil { // a container sees its own cgroup as the root
			parent += string(m[1])
		}
	}

	dir, err := os.MkdirTemp(parent, "waxwing-")
	if err != nil {
		t.Skipf("no memory cgroup can be made here; run the test as root: %v", err)
	}
	t.Cleanup(func() {
		if err := os.Remove(dir); err != nil {
			t.Error(err)
		}
	})

	if err := os.WriteFile(filepath.Join(dir, limit), []byte(strconv.Itoa(bytes)), 0o600); err != nil {
		t.Skipf("memory cannot be limited here: %v", err)
	}

	os.WriteFile(filepath.Join(dir, swap), []byte(noSwap), 0o600) // the file is missing if the kernel has no swap
	return &Cgroup{dir}
}

// Options start a process inside the cgroup.
func (c *Cgroup) Options() launch.Options {
	return launch.Options{Under: []string{"sh", "-c", `echo $$ >"$0" && exec "$@"`, filepath.Join(c.dir, "cgroup.procs")}}
}

// Add moves a running process into the cgroup. It does not learn of the limit.
func (c *Cgroup) Add(pid int) error {
	return os.WriteFile(filepath.Join(c.dir, "cgroup.procs"), []byte(strconv.Itoa(pid)), 0o600)
}

// AnonymousBytes returns the memory of the cgroup that the kernel cannot take back.
func (c *Cgroup) AnonymousBytes() (bytes int) {
	stat, _ := os.ReadFile(filepath.Join(c.dir, "memory.stat"))
	if m := regexp.MustCompile(`(?m)^(?:anon|rss) (\d+)$`).FindSubmatch(stat); m != nil {
		bytes, _ = strconv.Atoi(string(m[1]))
	}
	return bytes
}
