package processtest

import (
	"fmt"
	"os"
	"strings"
	"syscall"
)

// MountTmpfs mounts a file system of this size at a folder of the cluster, or skips the test. When the test ends, all
// nodes are killed before it is unmounted.
func (c *Cluster) MountTmpfs(folder string, bytes int64) {
	c.t.Helper()
	path := c.File(folder)
	must(c.t, os.MkdirAll(path, 0o700))

	err := syscall.Mount("tmpfs", path, "tmpfs", 0, fmt.Sprintf("mode=0700,size=%d", bytes))
	if err != nil {
		c.t.Skipf("a small file system cannot be mounted here: %v", err)
	}

	c.t.Cleanup(func() {
		for id := range c.Processes() {
			c.Kill(id)
		}
		must(c.t, syscall.Unmount(path, 0))
	})
}

// PeakMemory returns the most bytes that a process has had in memory so far. It fails if the process has ended.
func PeakMemory(pid int) (int, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}

	_, field, _ := strings.Cut(string(status), "VmHWM:")
	var kibibytes int
	_, err = fmt.Sscan(field, &kibibytes)

	return kibibytes << 10, err
}
