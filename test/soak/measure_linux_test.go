package soak

import (
	"context"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// The levels that the plots show. Sizes are in MiB.
const (
	heapLevel      = "live heap without record cache"
	residentLevel  = "resident memory"
	goroutineLevel = "goroutines"
	fileLevel      = "file descriptors"
	segmentLevel   = "segments"
	raftLevel      = "Raft logs"
	archiveLevel   = "archive and tier"
)

// levels are the resources that must level off. Most are metrics of the node that is never restarted.
var levels = []struct {
	name    string
	slack   float64
	measure func(s *site, metrics map[string]float64) float64
}{
	{heapLevel, 32, heap},
	{residentLevel, 128, metric("process_resident_memory_bytes", 1<<20)},
	{goroutineLevel, 100, metric("go_goroutines", 1)},
	{fileLevel, 40, metric("process_open_fds", 1)},
	{"replicated state, KiB", 256, metric("waxwing_storage_checkpoint_bytes", 1<<10)},
	{"number of segments", 20, metric("waxwing_storage_segments", 1)},
	{segmentLevel, 64, folders("data-*/storage")},
	{raftLevel, 32, folders("data-*/raft")},
	{archiveLevel, 64, folders("bucket")},
}

func metric(name string, unit float64) func(*site, map[string]float64) float64 {
	return func(_ *site, metrics map[string]float64) float64 { return metrics[name] / unit }
}

// heap leaves out a cache that has a limit, and takes minutes to fill.
func heap(_ *site, metrics map[string]float64) float64 {
	return (metrics["go_gc_heap_live_bytes"] - metrics["waxwing_storage_tail_bytes"]) / (1 << 20)
}

// folders measures the allocated MiB of the folders that match a pattern.
func folders(pattern string) func(*site, map[string]float64) float64 {
	return func(s *site, _ map[string]float64) (size float64) {
		roots, _ := filepath.Glob(s.File(pattern))
		for _, root := range roots {
			_ = filepath.WalkDir(root, func(path string, _ fs.DirEntry, _ error) error {
				if stat := new(syscall.Stat_t); syscall.Lstat(path, stat) == nil { // files come and go meanwhile
					size += float64(stat.Blocks) * 512 / (1 << 20)
				}
				return nil
			})
		}

		return size
	}
}

// metrics returns those of a node, by name with labels.
func (s *site) metrics(ctx context.Context, id string) (map[string]float64, error) {
	text, err := s.https["admin"].do(ctx, id, "GET /metrics", "")
	values := map[string]float64{}
	for line := range strings.Lines(string(text)) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		values[name], _ = strconv.ParseFloat(value, 64)
	}
	return values, err
}

// measure adds a sample to each of the measured levels, and returns the elder's metrics. The plots begin at origin.
func (s *site) measure(measured []Level, quarter int, origin time.Time) (metrics map[string]float64) {
	s.await("scrape "+elder, func(ctx context.Context) (err error) {
		metrics, err = s.metrics(ctx, elder)
		return err
	})

	values := map[string]float64{}
	for i, row := range levels {
		values[row.name] = row.measure(s, metrics)

		l := &measured[i]
		l.Name, l.Slack = row.name, row.slack
		l.Samples[quarter] = append(l.Samples[quarter], values[row.name])
	}

	s.samples = append(s.samples, sample{At: time.Since(origin), Values: values})
	return metrics
}
