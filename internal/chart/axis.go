package chart

import (
	"math"
	"strconv"
)

// Axis is the range of one direction of a chart. Max is above Min.
type Axis struct {
	Name     string
	Min, Max float64
	Log      bool // Min is above 0 then
	Ticks    []Tick
}

// Tick is a line of the grid.
type Tick struct {
	At    float64
	Label string
}

// Linear returns an axis from 0 to a round number that is at least most, which is above 0.
func Linear(name string, most float64) Axis {
	step := math.Pow(10, math.Floor(math.Log10(most)))
	top := math.Ceil(most/step) * step
	return Axis{Name: name, Max: top, Ticks: []Tick{tick(0), tick(top / 2), tick(top)}}
}

// Logarithmic returns an axis between round numbers that covers least and most, which are above 0.
func Logarithmic(name string, least, most float64) Axis {
	a := Axis{Name: name, Log: true}
	steps := []float64{1, 2, 5}
	if most/least > 1000 {
		steps = steps[:1]
	}

	for power := int(math.Floor(math.Log10(least))) - 1; ; power++ {
		for _, step := range steps {
			a.Max = step * math.Pow10(power)
			if a.Max <= least {
				a.Min, a.Ticks = a.Max, nil
			}
			a.Ticks = append(a.Ticks, tick(a.Max))
			if a.Max >= most && a.Max > a.Min {
				return a
			}
		}
	}
}

// tick has a label without the error of rounding.
func tick(at float64) Tick { return Tick{at, strconv.FormatFloat(at, 'f', -1, 32)} }

// percent returns the position of a value, from 0 at Min to 100 at Max.
func (a Axis) percent(v float64) float64 {
	if a.Log {
		return 100 * math.Log(v/a.Min) / math.Log(a.Max/a.Min)
	}
	return 100 * (v - a.Min) / (a.Max - a.Min)
}
