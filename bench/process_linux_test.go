package bench_test

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

// Sizes. The defaults suit a small machine; BENCHMARKS.md has the values behind the published figures.
var (
	sealedMiB = flag.Int64("sealed", 512, "MiB in sealed segments for BenchmarkSealed; 256 make a segment")
	loadFor   = flag.Duration("load", 5*time.Second, "how long BenchmarkSealed/memory publishes")
	pairMiB   = flag.Int64("pair", 300, "MiB that each run of BenchmarkPublishBesides publishes, at most 900")
	program   = flag.String("program", "", "the waxwing program that benchmarks start; default: build it")
	scratch   = flag.String("scratch", os.TempDir(), "folder for the data of brokers")
)

// site is what the brokers of a benchmark share: program, certificates, policy and a folder with enough space.
type site struct {
	authority *ca.Authority
	binary    string
	dir       string
}

// newSite builds the program. It skips the benchmark if less than needMiB are free.
func newSite(b *testing.B, needMiB int64) *site {
	b.Helper()
	var fs unix.Statfs_t
	if err := unix.Statfs(*scratch, &fs); err != nil {
		b.Fatal(err)
	}

	// the broker keeps a tenth of the disk free
	if free := int64(fs.Bavail) * fs.Bsize >> 20; free < needMiB+int64(fs.Blocks)*fs.Bsize>>20/10 {
		b.Skipf("%s has %d MiB free; this takes %d, and a tenth of the disk must stay", *scratch, free, needMiB)
	}

	dir, err := os.MkdirTemp(*scratch, "waxwing-bench-")
	if err != nil {
		b.Fatal(err)
	}

	b.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			b.Error(err)
		}
	})

	s := &site{authority: identitytest.New(b).Authority, dir: dir, binary: *program}
	if s.binary == "" {
		s.binary = processtest.Build(b)
	}
	return s
}

// prepare writes the files of brokers; 0 nodes = one that is alone, on the folder data.
func (s *site) prepare(b *testing.B, nodes int, settings map[string]string) *processtest.Cluster {
	b.Helper()
	return processtest.New(b, processtest.Options{Nodes: nodes, Binary: s.binary, Dir: s.dir, Authority: s.authority,
		Settings: settings})
}

// dialProcess connects a client that prefers a node.
func dialProcess(b *testing.B, c *processtest.Cluster, node int) *client.Client {
	b.Helper()
	o := c.ClientOptions("bench", node)
	o.RequestTimeout, o.DisableCompression = trioWait, true // its bodies repeat, and must keep their size
	return c.Dial(b, o)
}

// rssAnon returns the anonymous memory of a process in MiB, which the kernel cannot free by dropping cached files.
func rssAnon(b *testing.B, pid int) float64 {
	b.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		b.Fatal(err)
	}
	_, rest, ok := strings.Cut(string(text), "RssAnon:")
	kib, err := strconv.ParseFloat(strings.Fields(rest)[0], 64)
	if !ok || err != nil {
		b.Fatalf("RssAnon of %d: %v", pid, err)
	}
	return kib / 1024
}

// processSeconds returns the CPU time of a process in seconds.
func processSeconds(b *testing.B, pid int) float64 {
	b.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		b.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(text), ") ") // the name before may hold spaces
	return ticks(b, strings.Fields(rest)[11:13])  // proc_pid_stat(5): utime, stime
}

// machineSeconds returns the CPU time used by this machine in seconds.
func machineSeconds(b *testing.B) float64 {
	b.Helper()
	text, err := os.ReadFile("/proc/stat")
	if err != nil {
		b.Fatal(err)
	}
	line, _, _ := strings.Cut(string(text), "\n")
	f := strings.Fields(line)[1:]
	return ticks(b, append(f[:3:3], f[5:7]...)) // proc_stat(5): user, nice, system; not idle, iowait; irq, softirq
}

// ticks converts ticks of 10 ms into seconds.
func ticks(b *testing.B, fields []string) (seconds float64) {
	b.Helper()
	for _, f := range fields {
		n, err := strconv.ParseUint(f, 10, 64)
		if err != nil {
			b.Fatal(err)
		}
		seconds += float64(n) / 100
	}
	return seconds
}

// at sorts a list and returns the quantile.
func at(list []time.Duration, share float64) time.Duration {
	slices.Sort(list)
	return list[int(share*float64(len(list)-1))]
}

// median sorts a list and returns its median.
func median[T ~int64 | ~float64](list []T) T {
	slices.Sort(list)
	return list[len(list)/2]
}

// logLine returns the last line of a log that contains a text.
func logLine(log, text string) (found string) {
	for line := range strings.Lines(log) {
		if strings.Contains(line, text) {
			found = strings.TrimSpace(line)
		}
	}
	return found
}
