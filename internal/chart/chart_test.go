package chart_test

import (
	"encoding/xml"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/internal/chart"
)

func TestAxesEndAtRoundNumbers(t *testing.T) {
	for want, axis := range map[string]chart.Axis{
		"0 15 30":                 chart.Linear("", 22),
		"0 0.15 0.3":              chart.Linear("", 0.25),
		"0.2 0.5 1 2 5":           chart.Logarithmic("", 0.3, 5),
		"1000 2000":               chart.Logarithmic("", 1000, 1000),
		"0.001 0.01 0.1 1 10 100": chart.Logarithmic("", 0.001, 11),
		"500000 1000000 2000000":  chart.Logarithmic("", 999_999, 1_000_001),
	} {
		var labels []string
		for _, tick := range axis.Ticks {
			labels = append(labels, tick.Label)
		}
		if strings.Join(labels, " ") != want || axis.Min != axis.Ticks[0].At || axis.Max != axis.Ticks[len(labels)-1].At {
			t.Errorf("got %+v, want the ticks %s", axis, want)
		}
	}
}

func TestPictureHasPointsAndTexts(t *testing.T) {
	for _, c := range []struct {
		chart         chart.Chart
		points, texts []string
	}{
		{chart.Chart{Title: `"a" <b>`, X: chart.Linear("size", 4), Y: chart.Logarithmic("ms", 1, 100), Lines: []chart.Line{
			{Name: "x & y", Points: []chart.Point{{Y: 1}, {X: 1, Y: 10}, {X: 4, Y: 100}}},
			{Points: []chart.Point{{X: 2, Y: 10}}}}},
			[]string{"0.0,100.0 25.0,50.0 100.0,0.0 ", "50.0,50.0 50.0,50.0 "},
			[]string{`"a" <b>`, "size", "ms", "x & y", "4", "100"}},
		{chart.Bars("rate", "1/s", []string{"first", "second", "third"}, []float64{10, 5, 1}),
			[]string{"0.0,25.0 100.0,25.0 ", "0.0,50.0 50.0,50.0 ", "0.0,75.0 10.0,75.0 "},
			[]string{"rate", "1/s", "first", "third"}},
	} {
		var picture struct {
			Texts []string `xml:"svg>text"`
			Lines []struct {
				Points string `xml:"points,attr"`
			} `xml:"svg>svg>polyline"`
		}

		if err := xml.Unmarshal([]byte(c.chart.SVG()), &picture); err != nil {
			t.Fatal(err)
		}

		var points []string
		for _, line := range picture.Lines {
			points = append(points, line.Points)
		}

		if !slices.Equal(points, c.points) {
			t.Errorf("%s: got the points %q, want %q", c.chart.Title, points, c.points)
		}

		for _, want := range c.texts {
			if !slices.Contains(picture.Texts, want) {
				t.Errorf("%q is none of the texts %q", want, picture.Texts)
			}
		}
	}
}
