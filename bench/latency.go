package bench

import (
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// Range of the histograms: three significant digits, from one microsecond.
const (
	latencyMin    = int64(time.Microsecond)
	latencyMax    = int64(10 * time.Minute)
	latencyDigits = 3
)

// recorder collects latencies. Any goroutine may call its methods.
type recorder struct {
	mu sync.Mutex
	h  *hdrhistogram.Histogram // Guarded by mu.
}

func newRecorder() *recorder { return &recorder{h: newHistogram()} }

func newHistogram() *hdrhistogram.Histogram {
	return hdrhistogram.New(latencyMin, latencyMax, latencyDigits)
}

// record adds a latency. Values outside the range count as its limit.
func (r *recorder) record(d time.Duration) {
	n := min(max(int64(d), latencyMin), latencyMax)
	r.mu.Lock()
	_ = r.h.RecordValue(n) // in range
	r.mu.Unlock()
}

// take returns the recorded latencies and starts a new histogram.
func (r *recorder) take() *hdrhistogram.Histogram {
	r.mu.Lock()
	defer r.mu.Unlock()
	h := r.h
	r.h = newHistogram()
	return h
}

// takeHistograms takes the latencies out of all recorders and merges them.
func takeHistograms(recorders []*recorder) *hdrhistogram.Histogram {
	all := newHistogram()
	for _, r := range recorders {
		all.Merge(r.take())
	}
	return all
}

// millis returns a duration in milliseconds.
func millis(ns int64) float64 { return float64(ns) / 1e6 }

// latencyFigures returns the percentiles that every result shows.
func latencyFigures(what string, h *hdrhistogram.Histogram) []Figure {
	if h.TotalCount() == 0 {
		return nil
	}
	figures := []Figure{}
	for _, p := range []struct {
		name string
		at   float64
	}{{"p50", 50}, {"p90", 90}, {"p99", 99}, {"p99.9", 99.9}} {
		figures = append(figures, Figure{what + " " + p.name, "ms", millis(h.ValueAtQuantile(p.at))})
	}
	return append(figures, Figure{what + " max", "ms", millis(h.Max())})
}
