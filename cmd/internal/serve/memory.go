package serve

import (
	"cmp"
	"errors"
	"log/slog"
	"math"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// These constants say how much garbage may pile up before the collector runs.
//
// Most of the heap is usually the newest records, in large blocks without pointers. A collection then costs little CPU,
// so it runs twice as often as by default (BenchmarkSealed/memory). But the collector must follow every pointer, and
// with 10,000 partitions that took a tenth of the CPU (BenchmarkTopics). So the more memory has pointers, the more
// garbage is allowed.
const (
	gcPercent = 50 // the basic allowance, in percent of the memory in use

	pointerBytesFree    = 8 << 20   // this much memory with pointers earns no extra garbage
	pointerFactor       = 6         // each further byte with pointers allows this many bytes of garbage
	pointerGarbageBytes = 192 << 20 // the limit of that extra garbage
)

// With many partitions, the memory in use rises and falls with each write of the segment writer. If the heap followed
// it, the runtime would return memory to the system and fetch it again every few seconds.
const (
	goalKept       = 10 * time.Second // how long the heap may still grow to a size that it has needed
	keptPercentMax = 300              // the limit of the garbage that this allows, in percent of the memory in use
)

// SetGC configures the garbage collector, unless the environment does.
func SetGC(env func(string) string) {
	if env("GOGC") == "" && env("GOMEMLIMIT") == "" {
		startTuning()
	}
}

// limitMemory returns the bytes that the process may use: the lower of the setting and the limit of its cgroup, or 0 if
// there is no limit. The Go runtime gets three quarters of that, unless GOMEMLIMIT is set. The rest is for the
// program's code, for sockets, and for pages of files that are not written yet.
func limitMemory(bytes int, env func(string) string, log *slog.Logger) int {
	cgroupBytes, err := memlimit.FromCgroup()
	unlimited := errors.Is(err, memlimit.ErrNoLimit) || errors.Is(err, memlimit.ErrNoCgroup) ||
		errors.Is(err, memlimit.ErrCgroupsNotSupported)
	switch {
	case err == nil && cgroupBytes <= math.MaxInt:
		bytes = min(cmp.Or(bytes, math.MaxInt), int(cgroupBytes))
	case err != nil && bytes == 0 && !unlimited:
		log.Info("the memory limit of the cgroup is unknown; if there is one, set node.memory_bytes", "reason", err)
	}

	if bytes > 0 {
		log.Info("memory is limited", "bytes", bytes)
		if env("GOMEMLIMIT") == "" {
			debug.SetMemoryLimit(int64(bytes) / 4 * 3)
		}
	}
	return bytes
}

var startTuning = sync.OnceFunc(func() { new(gcTuner).tune() })

// gcTuner sets the collector's percentage.
type gcTuner struct {
	percent int
	goal    uint64 // the largest heap that was allowed recently
	goalAt  time.Time
}

// tune sets the percentage, now and after every collection.
func (t *gcTuner) tune() {
	heap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/heap:bytes"},
		{Name: "/gc/scan/stack:bytes"}}
	metrics.Read(heap)

	stacks := heap[2].Value.Uint64() // the runtime counts stacks as memory in use, too
	percent := t.percentFor(heap[0].Value.Uint64()+stacks, heap[1].Value.Uint64()+stacks, time.Now())
	if percent != t.percent {
		t.percent = percent
		debug.SetGCPercent(percent)
	}

	// The new object is garbage at once, so its cleanup calls tune again after the next collection.
	runtime.AddCleanup(new(*byte), (*gcTuner).tune, t)
}

// percentFor returns the percentage for a heap of live bytes, some of which have pointers. It moves in steps, because
// each change pauses the process.
func (t *gcTuner) percentFor(live, withPointers uint64, now time.Time) int {
	const step = 25
	live = max(live, withPointers, 1)
	extraGarbage := min(pointerFactor*(max(withPointers, pointerBytesFree)-pointerBytesFree), pointerGarbageBytes)

	// Remember the highest recent goal: see goalKept. A heap with few pointers follows its use at once.
	goal := live + live*gcPercent/100 + extraGarbage
	if goal >= t.goal || extraGarbage == 0 || now.Sub(t.goalAt) > goalKept {
		t.goal, t.goalAt = goal, now
	}

	needed := gcPercent + int(100*extraGarbage/live)
	kept := min(int(100*(t.goal-live)/live), keptPercentMax)
	return max(needed, kept) / step * step
}

// freeMemory returns unused memory to the system, for measurements. It runs twice, because pools keep their content for
// one collection.
func freeMemory() {
	debug.FreeOSMemory()
	debug.FreeOSMemory()
}
