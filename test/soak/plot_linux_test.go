package soak

import (
	"os"
	"time"

	"github.com/waxwing-mq/waxwing/internal/chart"
)

// sample is one measurement of all levels.
type sample struct {
	At     time.Duration      // the time under faults so far, including earlier soaks
	Values map[string]float64 // by the name of a level
}

// plots lists the pictures that a soak leaves in its directory, and the levels that each one shows.
var plots = []struct {
	file, title, unit string
	levels            []string
}{
	{"soak-memory.svg", "Memory of node n1", "MiB", []string{residentLevel, heapLevel}},
	{"soak-handles.svg", "Goroutines and file descriptors of node n1", "count", []string{goroutineLevel, fileLevel}},
	{"soak-disk.svg", "Disk use of all nodes", "MiB", []string{segmentLevel, raftLevel, archiveLevel}},
}

func (s *site) plot() {
	for _, p := range plots {
		c := chart.Chart{Title: p.title}
		highest := 0.0

		for _, name := range p.levels {
			line := chart.Line{Name: name}
			for _, at := range s.samples {
				line.Points = append(line.Points, chart.Point{X: at.At.Hours(), Y: at.Values[name]})
				highest = max(highest, at.Values[name])
			}
			c.Lines = append(c.Lines, line)
		}

		c.X = chart.Linear("hours under faults", s.elapsed().Hours())
		c.Y = chart.Linear(p.unit, highest)
		s.must(os.WriteFile(s.File(p.file), []byte(c.SVG()), 0o600))
	}
}

// elapsed returns the time of the last sample.
func (s *site) elapsed() time.Duration {
	if len(s.samples) == 0 {
		return 0
	}
	return s.samples[len(s.samples)-1].At
}
