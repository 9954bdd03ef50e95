package bench

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"html/template"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/HdrHistogram/hdrhistogram-go"
	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
)

// Files of a report.
const (
	ReportPage = "report.html"
	ReportRaw  = "raw.json"
)

// reportSizes are the payload sizes in the throughput plots.
var reportSizes = []int{64, 256, 1024, 4096, 16384}

// reportRecords is how many records of each size are read, unless they take too much space.
const reportRecords = 200_000

// Plan lists the measurements of a report. base sets durations and repetitions, and also: Messages, the records that
// Sub and Group find (0 = 200,000 or 128 MiB, whichever is less); Conns, the connections that Connections opens; Kex,
// the key exchanges of Handshake.
func Plan(base Options, nodes int) (list []Options) {
	add := func(s Scenario, change func(*Options)) {
		o := Defaults(s)
		o.Duration, o.Warmup, o.Runs, o.Seed, o.Progress, o.Prompt, o.ReadTimeout = base.Duration, base.Warmup,
			base.Runs, base.Seed, base.Progress, base.Prompt, base.ReadTimeout
		change(&o)
		list = append(list, o)
	}
	for _, size := range reportSizes {
		add(Pub, func(o *Options) { o.Size = size })
	}
	for _, size := range reportSizes {
		add(Sub, func(o *Options) {
			o.Size, o.Messages = size, min(cmp.Or(base.Messages, reportRecords), retainedBytes/uint64(size))
		})
	}
	for _, s := range []Scenario{E2E, Latency, Fanout} {
		add(s, func(*Options) {})
	}
	for _, members := range []int{1, 8} {
		add(Group, func(o *Options) { o.Members, o.Messages = members, cmp.Or(base.Messages, reportRecords) })
	}
	add(E2E, func(o *Options) { o.Group, o.Conns, o.Members = true, 8, 8 })
	add(Handshake, func(o *Options) { o.Kex = base.Kex })
	add(Connections, func(o *Options) { o.Conns = base.Conns })
	if nodes > 1 {
		add(Failover, func(o *Options) { o.Duration = max(o.Duration, 2*killAfter) })
	}
	return list
}

// reportPlot is a plot with its title.
type reportPlot struct {
	Title string
	SVG   template.HTML
}

// WriteReport writes a self-contained HTML page and the raw results beside it.
func WriteReport(dir string, results []*Result) error {
	if len(results) == 0 {
		return errors.New("report: there are no results")
	}
	raw, err := json.MarshalIndent(results, "", "  ")
	if err != nil {
		return err
	}
	pictures, err := draw(results)
	if err != nil {
		return err
	}
	type section struct{ Title, Text string }
	page := struct {
		Conditions [][2]string
		Pictures   []reportPlot
		Sections   []section
	}{Conditions: results[0].Conditions.lines(), Pictures: pictures}
	for _, r := range results {
		var b strings.Builder
		if err := r.WriteTable(&b); err != nil {
			return err
		}
		page.Sections = append(page.Sections, section{fmt.Sprintf("%s, %s", r.title(), r.Conditions.Payload),
			b.String()})
	}
	var b bytes.Buffer
	if err := reportPage.Execute(&b, page); err != nil {
		return err
	}
	return errors.Join(os.WriteFile(filepath.Join(dir, ReportPage), b.Bytes(), 0o644),
		os.WriteFile(filepath.Join(dir, ReportRaw), append(raw, '\n'), 0o644))
}

// draw draws the plots for which there are results.
func draw(results []*Result) (list []reportPlot, err error) {
	add := func(title string, p *plot.Plot, e error) {
		if e != nil || p == nil {
			err = errors.Join(err, e)
			return
		}
		svg, e := render(p, "svg")
		if i := bytes.Index(svg, []byte("<svg")); i >= 0 {
			svg = svg[i:] // the lines before are only for separate files
		}
		list, err = append(list, reportPlot{title, template.HTML(svg)}), errors.Join(err, e)
	}
	p, e := plotSizes("throughput by payload", "MB/s", results, func(size float64, row *spreadRow) float64 {
		return cmp.Or(row.median("publish rate"), row.median("read rate")) * size / 1e6
	})
	add("Throughput by payload", p, e)
	p, e = plotSizes("server CPU by payload", "CPU-seconds per million records", results,
		func(_ float64, row *spreadRow) float64 { return row.median("server CPU") })
	add("Server CPU by payload", p, e)
	latencies := map[string]*hdrhistogram.Histogram{}
	for _, r := range results {
		if slices.Contains([]Scenario{Latency, E2E, Failover}, r.Scenario) {
			maps.Copy(latencies, r.histograms())
		}
	}
	if len(latencies) > 0 {
		p, e = plotLatency("latency by percentile", latencies)
		add("Latency by percentile", p, e)
	}
	for _, r := range results {
		if r.Scenario == Handshake {
			for _, f := range []string{"handshake rate", "server CPU", "bytes received"} {
				p, e = plotRows(r, f)
				add("Handshakes: "+f, p, e)
			}
		}
	}
	return list, err
}

// median returns the median of a figure, or 0 if the row does not have it.
func (r *spreadRow) median(name string) float64 {
	if s := r.find(name); s != nil {
		return s.Median
	}
	return 0
}

// plotSizes draws throughput over payload size, one line each for Pub and Sub; nil = no data.
func plotSizes(title, unit string, results []*Result, value func(size float64, row *spreadRow) float64) (
	*plot.Plot, error) {
	lines := map[Scenario]plotter.XYs{}
	for _, r := range results {
		var size float64
		if n, err := fmt.Sscanf(r.Conditions.Payload, "%g B", &size); n != 1 || err != nil || r.Scenario != Pub &&
			r.Scenario != Sub {
			continue
		}
		for _, row := range r.spreads() {
			if v := value(size, row); v > 0 {
				lines[r.Scenario] = append(lines[r.Scenario], plotter.XY{X: size, Y: v})
			}
		}
	}
	if len(lines) == 0 {
		return nil, nil
	}
	p := newPlot(title, "bytes of a payload", unit)
	p.X.Scale, p.Y.Scale = plot.LogScale{}, plot.LogScale{}
	p.X.Tick.Marker, p.Y.Tick.Marker = plot.LogTicks{Prec: -1}, plot.LogTicks{Prec: -1}
	for i, s := range []Scenario{Pub, Sub} {
		if len(lines[s]) == 0 {
			continue
		}
		if err := addLine(p, string(s), i, lines[s]); err != nil {
			return nil, err
		}
	}
	return p, nil
}

// plotRows draws a bar for each row that has the figure; nil = no data.
func plotRows(r *Result, figure string) (*plot.Plot, error) {
	var names []string
	var values []float64
	unit := ""
	for _, row := range r.spreads() {
		if s := row.find(figure); s != nil && s.Median > 0 && !strings.HasSuffix(row.name, " conn") {
			names, values, unit = append(names, row.name), append(values, s.Median), s.Unit
		}
	}
	if len(names) == 0 {
		return nil, nil
	}
	return plotBars(figure, unit, names, values)
}

var reportPage = template.Must(template.New("").Parse(`<!doctype html>
<html lang="en"><head><meta charset="utf-8"><title>waxwing bench</title>
<style>body{font:16px/1.5 sans-serif;max-width:70em;margin:2em auto;padding:0 1em}
pre{overflow-x:auto;background:#f4f4f4;padding:1em;font-size:13px}
td{padding:0 1em 0 0;vertical-align:top}svg{max-width:100%;height:auto}</style></head><body>
<h1>waxwing bench</h1>
<p>Every record of every run was verified: figures of a run in which one was lost, doubled, out of order or changed are
marked as no result. All of it is in raw.json.</p>
<h2>Conditions</h2>
<table>{{range .Conditions}}<tr><th scope="row" align="left">{{index . 0}}</th>
<td>{{index . 1}}</td></tr>{{end}}</table>
{{range .Pictures}}<h2>{{.Title}}</h2>
<figure>{{.SVG}}</figure>
{{end}}{{range .Sections}}<h2>{{.Title}}</h2>
<pre>{{.Text}}</pre>
{{end}}</body></html>
`))
