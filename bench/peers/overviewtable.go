package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"text/tabwriter"

	"github.com/waxwing-mq/waxwing/internal/chart"
)

// rivals says with which Waxwing each other system is compared.
var rivals = []struct{ title, system, waxwing string }{
	{"Kafka, flush", "kafka-3", "waxwing-3-kafka"},
	{"Kafka, defaults", "kafka-3-default", "waxwing-3-kafka"},
	{"NATS, fsync", "nats-3", "waxwing-3"},
	{"NATS, fsync", "nats-3-fast", "waxwing-3"},
}

// comparison is a line of the overview. Each list has one value for each round.
type comparison struct {
	job, rival           string
	ours, theirs, ratios []float64
}

// comparisons pairs the rates of Waxwing with those of its rivals: first all writes, then all reads.
func (o overview) comparisons() []comparison {
	return slices.Concat(o.compare("write", "publish rate"), o.compare("read", "read rate"))
}

func (o overview) compare(verb, figure string) (list []comparison) {
	for _, w := range workloads {
		for _, r := range rivals {
			c := comparison{job: verb + " " + w.name, rival: r.title}
			c.ours = o[cell{w.name, r.waxwing, figure}]
			c.theirs = o[cell{w.name, r.system, figure}]
			if len(c.ours) == 0 || len(c.theirs) == 0 {
				continue
			}

			for round := range c.ours {
				c.ratios = append(c.ratios, c.ours[round]/c.theirs[round])
			}
			list = append(list, c)
		}
	}
	return list
}

var errNoRival = errors.New("nothing can be compared; name Waxwing and another system with the same client in -systems")

// writeTable prints medians and ranges.
func (o overview) writeTable(w io.Writer) error {
	list := o.comparisons()
	if len(list) == 0 {
		return errNoRival
	}

	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "job\tbeside\tWaxwing, records/s\tthe other, records/s\tratio")
	for _, c := range list {
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\n", c.job, c.rival, spread(c.ours, 0), spread(c.theirs, 0), spread(c.ratios, 2))
	}
	return t.Flush()
}

// writePlot draws the median of each ratio into an SVG file. A bar begins at 1, and points left if Waxwing is slower.
func (o overview) writePlot(file string) error {
	var names []string
	var ratios []float64
	for _, c := range o.comparisons() {
		names = append(names, c.job+": "+c.rival)
		ratios = append(ratios, median(c.ratios))
	}

	plot := chart.Bars("Waxwing's rate over the other's", "", names, ratios)
	plot.X = ratioAxis(ratios)
	for _, bar := range plot.Lines {
		bar.Points[0].X = 1
	}
	return os.WriteFile(file, []byte(plot.SVG()), 0o644)
}

// ratioAxis returns an axis of powers of two that covers the ratios.
func ratioAxis(ratios []float64) chart.Axis {
	a := chart.Axis{Name: "Waxwing is slower to the left of 1, and faster to the right", Log: true, Min: 0.5, Max: 2}
	for a.Min > slices.Min(ratios) {
		a.Min /= 2
	}
	for a.Max < slices.Max(ratios) {
		a.Max *= 2
	}

	for at := a.Min; at <= a.Max; at *= 2 {
		a.Ticks = append(a.Ticks, chart.Tick{At: at, Label: fmt.Sprint(at)})
	}
	return a
}
