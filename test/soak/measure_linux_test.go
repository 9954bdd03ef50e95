package soak

import (
	"context"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// levels are the resources that must level off. Most are metrics of the node that is never restarted.
var levels = []struct {
	name    string
	slack   float64
	measure func(s *site, metrics map[string]float64) float64
}{
	{"live heap without the cache of records, KiB", 32 << 10, heap},
	{"resident memory, KiB", 128 << 10, metric("process_resident_memory_bytes", 1<<10)},
	{"goroutines", 100, metric("go_goroutines", 1)},
	{"open files", 40, metric("process_open_fds", 1)},
	{"replicated state, KiB", 256, metric("waxwing_storage_checkpoint_bytes", 1<<10)},
	{"segments", 20, metric("waxwing_storage_segments", 1)},
	{"segments on all disks, KiB", 64 << 10, folders("data-*/storage")},
	{"raft logs on all disks, KiB", 32 << 10, folders("data-*/raft")},
	{"archive, KiB", 64 << 10, folders("bucket")},
}

func metric(name string, unit float64) func(*site, map[string]float64) float64 {
	return func(_ *site, metrics map[string]float64) float64 { return metrics[name] / unit }
}

// heap leaves out a cache that has a limit, and takes minutes to fill.
func heap(_ *site, metrics map[string]float64) float64 {
	return (metrics["go_gc_heap_live_bytes"] - metrics["waxwing_storage_tail_bytes"]) / (1 << 10)
}

// folders measures the allocated KiB of the folders that match a pattern.
func folders(pattern string) func(*site, map[string]float64) float64 {
	return func(s *site, _ map[string]float64) (size float64) {
		roots, _ := filepath.Glob(s.File(pattern))
		for _, root := range roots {
			_ = filepath.WalkDir(root, func(path string, _ fs.DirEntry, _ error) error {
				if stat := new(syscall.Stat_t); syscall.Lstat(path, stat) == nil { // files come and go meanwhile
					size += float64(stat.Blocks) / 2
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

// measure adds a sample to each of the measured levels, and returns the elder's metrics.
func (s *site) measure(measured []Level, quarter int) (metrics map[string]float64) {
	s.await("scrape "+elder, func(ctx context.Context) (err error) {
		metrics, err = s.metrics(ctx, elder)
		return err
	})
	for i, row := range levels {
		l := &measured[i]
		l.Name, l.Slack, l.Samples[quarter] = row.name, row.slack, append(l.Samples[quarter], row.measure(s, metrics))
	}
	return metrics
}
