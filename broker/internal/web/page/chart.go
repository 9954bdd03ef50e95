package page

import (
	"fmt"
	"math"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/activity"
)

// chart is drawn in an SVG of 100 by 100 units.
type chart struct {
	Title   string
	Top     float64 // of the vertical axis
	Minutes float64 // of the horizontal axis, which grows with the history
	Lines   []chartLine
}

type chartLine struct {
	Name   string
	Latest float64
	Points string
	value  func(activity.Sample) float64
}

func charts(history []activity.Sample, node string) []chart {
	return []chart{
		newChart("Records per second", history,
			chartLine{Name: "in", value: func(s activity.Sample) float64 { return s.In }},
			chartLine{Name: "out (" + node + ")", value: func(s activity.Sample) float64 { return s.Out }}),
		newChart("Consumer lag", history,
			chartLine{Name: "records", value: func(s activity.Sample) float64 { return float64(s.Lag) }}),
	}
}

func newChart(title string, history []activity.Sample, lines ...chartLine) chart {
	c := chart{Title: title, Top: 10, Minutes: 1, Lines: lines}
	if len(history) == 0 {
		return c
	}
	last := history[len(history)-1]
	c.Minutes = max(1, math.Ceil(last.Time.Sub(history[0].Time).Round(5*time.Second).Minutes()))
	for _, line := range lines {
		for _, s := range history {
			c.Top = max(c.Top, line.value(s))
		}
	}
	step := math.Pow(10, math.Floor(math.Log10(c.Top)))
	c.Top = math.Ceil(c.Top/step) * step
	for i, line := range lines {
		var points []byte
		for _, s := range history {
			points = fmt.Appendf(points, "%.1f,%.1f ", 100-100*last.Time.Sub(s.Time).Minutes()/c.Minutes,
				100-100*line.value(s)/c.Top)
		}
		lines[i].Latest, lines[i].Points = line.value(last), string(points)
	}
	return c
}
