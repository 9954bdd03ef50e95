package serve

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
)

// How much garbage is allowed before the collector runs. Most of the heap is usually large blocks without pointers,
// the newest records. A collection then costs little CPU, so it runs twice as often as by default
// (BenchmarkSealed/memory). But it must follow every pointer, and with 10,000 partitions that took a tenth of the CPU
// (BenchmarkTopics). So memory with pointers allows more garbage.
const (
	gcPercent = 50 // of the memory in use

	pointerBytesFree    = 8 << 20 // memory with pointers that allows no more
	pointerFactor       = 6
	pointerGarbageBytes = 192 << 20 // the most that they add
)

// SetGC configures the garbage collector, unless the environment does.
func SetGC(env func(string) string) {
	if env("GOGC") == "" && env("GOMEMLIMIT") == "" {
		startTuning()
	}
}

var startTuning = sync.OnceFunc(func() { tuneGC(0) })

// tuneGC sets the collector's percentage, now and after every collection.
func tuneGC(current int) {
	heap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/heap:bytes"},
		{Name: "/gc/scan/stack:bytes"}}
	metrics.Read(heap)
	stacks := heap[2].Value.Uint64() // the percentage applies to them, too
	percent := gcPercentFor(heap[0].Value.Uint64()+stacks, heap[1].Value.Uint64()+stacks)
	if percent != current {
		debug.SetGCPercent(percent)
	}
	runtime.AddCleanup(new(*byte), tuneGC, percent)
}

// gcPercentFor returns the percentage for a heap of live bytes, some of which have pointers. It moves in steps, because
// each change pauses the process.
func gcPercentFor(live, withPointers uint64) int {
	const step = 25
	more := min(pointerFactor*(max(withPointers, pointerBytesFree)-pointerBytesFree), pointerGarbageBytes)
	return gcPercent + int(100*more/max(live, withPointers, 1))/step*step
}

// freeMemory returns unused memory to the system, for measurements. It runs twice, because pools keep their content for
// one collection.
func freeMemory() {
	debug.FreeOSMemory()
	debug.FreeOSMemory()
}
