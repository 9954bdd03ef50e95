package page

import (
	"math"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/activity"
	"github.com/waxwing-mq/waxwing/internal/chart"
)

// historyChart shows the last minutes. Its horizontal axis grows with the history.
type historyChart struct {
	chart.Chart
	Latest []float64 // the latest value of each line
}

// series is a line of a historyChart.
type series struct {
	name  string
	value func(activity.Sample) float64
}

func charts(history []activity.Sample, node string) []historyChart {
	return []historyChart{
		newChart("Records per second", history, series{"in", func(s activity.Sample) float64 { return s.In }},
			series{"out (" + node + ")", func(s activity.Sample) float64 { return s.Out }}),
		newChart("Consumer lag", history, series{"records", func(s activity.Sample) float64 { return float64(s.Lag) }}),
	}
}

func newChart(title string, history []activity.Sample, all ...series) (c historyChart) {
	var last activity.Sample
	minutes, most := 1.0, 10.0 // the least extent of the two axes
	if len(history) > 0 {
		last = history[len(history)-1]
		minutes = max(1, math.Ceil(last.Time.Sub(history[0].Time).Round(5*time.Second).Minutes()))
	}

	for _, one := range all {
		line := chart.Line{Name: one.name}
		for _, s := range history {
			line.Points = append(line.Points, chart.Point{X: minutes - last.Time.Sub(s.Time).Minutes(), Y: one.value(s)})
			most = max(most, one.value(s))
		}
		c.Lines = append(c.Lines, line)
		c.Latest = append(c.Latest, one.value(last))
	}

	c.Title = title
	c.X = chart.Axis{Max: minutes}
	c.Y = chart.Linear("", most)
	return c
}
