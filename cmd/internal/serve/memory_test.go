package serve

import (
	"runtime"
	"runtime/metrics"
	"sync"
	"testing"
	"time"
)

func TestGCPercentFor(t *testing.T) {
	for _, c := range []struct {
		liveMiB, withPointersMiB uint64
		want                     int
	}{
		{0, 0, 50}, {5, 5, 50}, {150, 8, 50}, // few pointers
		{120, 28, 150},
		{192, 60, 150}, {4096, 4000, 50}, // the addition is limited
	} {
		if got := new(gcTuner).percentFor(c.liveMiB<<20, c.withPointersMiB<<20, time.Time{}); got != c.want {
			t.Errorf("%d MiB, of which %d have pointers: %d %%, want %d", c.liveMiB, c.withPointersMiB, got, c.want)
		}
	}
}

// TestGCKeepsItsGoal: a heap with many pointers may grow to its recent size again, for a limited time.
func TestGCKeepsItsGoal(t *testing.T) {
	var tuner gcTuner
	for _, c := range []struct {
		second                   int64
		liveMiB, withPointersMiB uint64
		want                     int
	}{
		{0, 272, 40, 100},  // the goal is 600 MiB
		{2, 200, 40, 200},  // it stays
		{4, 100, 10, 300},  // but not for a much smaller heap
		{11, 200, 40, 125}, // and not for long
		{12, 400, 40, 75},  // a larger heap gets no more than it needs
		{13, 200, 8, 50},   // nor does one with few pointers
	} {
		if got := tuner.percentFor(c.liveMiB<<20, c.withPointersMiB<<20, time.Unix(c.second, 0)); got != c.want {
			t.Errorf("second %d: %d %%, want %d", c.second, got, c.want)
		}
	}
}

// collectUntil collects garbage until the setting has a wanted value.
func collectUntil(t *testing.T, done func(percent uint64) bool) {
	setting := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	for range 1000 {
		runtime.GC()
		metrics.Read(setting)
		if done(setting[0].Value.Uint64()) {
			return
		}
	}
	t.Fatalf("it stays at %d %%", setting[0].Value.Uint64())
}

// TestGCFollowsTheHeap: the setting rises while there are many pointers, and falls when they are gone.
func TestGCFollowsTheHeap(t *testing.T) {
	SetGC(func(string) string { return "" })
	pointers := make([]*int, 4<<20)
	collectUntil(t, func(percent uint64) bool { return percent > 200 })
	runtime.KeepAlive(pointers)
	collectUntil(t, func(percent uint64) bool { return percent == gcPercent })
}

// TestGCCountsStacks: the limit of the garbage holds with many goroutines.
func TestGCCountsStacks(t *testing.T) {
	var started sync.WaitGroup
	for range 2000 {
		started.Add(1)
		go holdStack(t.Context().Done(), &started)
	}
	started.Wait()
	SetGC(func(string) string { return "" })
	pointers := make([]*int, 4<<20)
	collectUntil(t, func(percent uint64) bool { return percent > 100 && percent <= 50+100*192/(32+32) })
	runtime.KeepAlive(pointers)
}

// holdStack keeps 16 KiB of stack in use until done is closed.
//
//go:noinline
func holdStack(done <-chan struct{}, started *sync.WaitGroup) byte {
	var frame [16 << 10]byte
	frame[len(done)]++
	started.Done()
	<-done
	return frame[cap(done)]
}
