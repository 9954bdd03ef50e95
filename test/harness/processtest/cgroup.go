package processtest

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"

	"github.com/waxwing-mq/waxwing/bench/launch"
)

const cgroupRoot = "/sys/fs/cgroup"

// Cgroup is a memory cgroup of version 1 or 2.
type Cgroup struct{ dir string }

// NewCgroup makes a cgroup with a limit and without swap, or skips the test. Make it before the cluster, so that it is
// removed after the processes have ended.
func NewCgroup(t testing.TB, bytes int) *Cgroup {
	t.Helper()

	// In version 2, a cgroup with processes can have no children with limits.
	parent := cgroupRoot
	limit := "memory.max"
	swap := "memory.swap.max"
	noSwap := "0"
	if own, ok := ownCgroupV1("memory"); ok {
		parent = own
		limit = "memory.limit_in_bytes"
		swap = "memory.swappiness"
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

	if err := writeCgroup(dir, limit, strconv.Itoa(bytes)); err != nil {
		t.Skipf("memory cannot be limited here: %v", err)
	}

	_ = writeCgroup(dir, swap, noSwap) // the file is missing if the kernel has no swap
	return &Cgroup{dir}
}

// Options start a process inside the cgroup.
func (c *Cgroup) Options() launch.Options {
	return launch.Options{Under: underCgroup(c.dir)}
}

// Add moves a running process into the cgroup. It does not learn of the limit.
func (c *Cgroup) Add(pid int) error {
	return writeCgroup(c.dir, "cgroup.procs", strconv.Itoa(pid))
}

// AnonymousBytes returns the memory of the cgroup that the kernel cannot take back.
func (c *Cgroup) AnonymousBytes() (bytes int) {
	stat, _ := os.ReadFile(filepath.Join(c.dir, "memory.stat"))
	if m := regexp.MustCompile(`(?m)^(?:anon|rss) (\d+)$`).FindSubmatch(stat); m != nil {
		bytes, _ = strconv.Atoi(string(m[1]))
	}
	return bytes
}

// ownCgroupV1 returns the folder of this process's cgroup, if a controller has version 1.
func ownCgroupV1(controller string) (dir string, ok bool) {
	own, _ := os.ReadFile("/proc/self/cgroup")
	m := regexp.MustCompile(`(?m)[:,]` + controller + `(?:,\w+)*:(.*)$`).FindSubmatch(own)
	if m == nil {
		return "", false
	}

	root := filepath.Join(cgroupRoot, controller)
	dir = filepath.Join(root, string(m[1]))
	if _, err := os.Stat(dir); err != nil { // A container sees its own cgroup as the root.
		return root, true
	}

	return dir, true
}

// underCgroup returns a command that runs its arguments inside a cgroup.
func underCgroup(dir string) []string {
	return []string{"sh", "-c", `echo $$ >"$0" && exec "$@"`, filepath.Join(dir, "cgroup.procs")}
}

func writeCgroup(dir, file, value string) error {
	return os.WriteFile(filepath.Join(dir, file), []byte(value), 0o600)
}
