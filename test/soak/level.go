package soak

import (
	"fmt"
	"slices"
)

// quarters is the number of parts of a run. The first one warms up.
const quarters = 4

// Level is a resource that must not keep growing.
type Level struct {
	Name    string
	Slack   float64 // by so much it may grow from the second quarter to the last
	Samples [quarters][]float64
}

// medians returns the median of each quarter, or 0 if it has no samples.
func (l *Level) medians() (values [quarters]float64) {
	for i, samples := range l.Samples {
		if len(samples) > 0 {
			values[i] = slices.Sorted(slices.Values(samples))[len(samples)/2]
		}
	}
	return values
}

func (l *Level) String() string { return fmt.Sprintf("%s: %.0f", l.Name, l.medians()) }

// CheckLevels returns an error for each resource that has grown or was not measured. It compares the lowest sample of
// the last quarter with the median of the second: a slow machine makes peaks higher, but only a leak raises them all.
func CheckLevels(levels []Level) (errs []error) {
	for _, l := range levels {
		if medians := l.medians(); slices.Contains(medians[1:], 0) {
			errs = append(errs, fmt.Errorf("%v: a quarter of the run was not measured", &l))
		} else if slices.Min(l.Samples[quarters-1]) > medians[1]+l.Slack {
			errs = append(errs, fmt.Errorf("%v: it grew by more than %.0f after the second quarter", &l, l.Slack))
		}
	}
	return errs
}
