package chart

import (
	"math"
	"strconv"
)

// Axis is the range of one direction of a chart. Max is above Min.
type Axis struct {
	Name     string
	Min, Max float64
	Log      bool // the scale is logarithmic; Min must be above 0
	Ticks    []Tick
}

// Tick is a line of the grid.
type Tick struct {
	At    float64
	Label string
}

// Linear returns an axis from 0 to a round number that is at least highest. highest must be above 0.
func Linear(name string, highest float64) Axis {
	step := math.Pow(10, math.Floor(math.Log10(highest)))
	top := math.Ceil(highest/step) * step
	return Axis{Name: name, Max: top, Ticks: []Tick{tick(0), tick(top / 2), tick(top)}}
}

// Logarithmic returns an axis between round numbers that covers lowest and highest. Both must be above 0.
func Logarithmic(name string, lowest, highest float64) Axis {
	a := Axis{Name: name, Log: true}
	steps := []float64{1, 2, 5}
	if highest/lowest > 1000 {
		steps = steps[:1] // a wide range has room only for powers of ten
	}

	// Walk up the round numbers. The axis begins at the last one that is not above lowest.
	for power := int(math.Floor(math.Log10(lowest))) - 1; ; power++ {
		for _, step := range steps {
			a.Max = step * math.Pow10(power)
			if a.Max <= lowest {
				a.Min, a.Ticks = a.Max, nil
			}
			a.Ticks = append(a.Ticks, tick(a.Max))
			if a.Max >= highest && a.Max > a.Min {
				return a
			}
		}
	}
}

// tick returns a labelled tick. The label has only the precision of a float32, which hides rounding errors.
func tick(at float64) Tick { return Tick{at, strconv.FormatFloat(at, 'f', -1, 32)} }

// percent returns the position of a value, from 0 at Min to 100 at Max.
func (a Axis) percent(v float64) float64 {
	if a.Log {
		return 100 * math.Log(v/a.Min) / math.Log(a.Max/a.Min)
	}
	return 100 * (v - a.Min) / (a.Max - a.Min)
}
