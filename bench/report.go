package bench

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"html/template"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/waxwing-mq/waxwing/internal/chart"
	"github.com/waxwing-mq/waxwing/internal/safefile"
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

// Plan lists the measurements of a report. base sets their durations and repetitions, and also:
//   - Messages: how many records Sub and Group read, by default 200,000. Sub reads at most 128 MiB.
//   - Conns: how many connections Connections opens.
//   - Kex: the key exchanges of Handshake.
func Plan(base Options, nodes int) (list []Options) {
	add := func(s Scenario, change func(*Options)) {
		o := Defaults(s)
		o.Duration = base.Duration
		o.Warmup = base.Warmup
		o.Runs = base.Runs
		o.Seed = base.Seed
		o.Progress = base.Progress
		o.Prompt = base.Prompt
		o.ReadTimeout = base.ReadTimeout
		change(&o)
		list = append(list, o)
	}

	for _, size := range reportSizes {
		add(Pub, func(o *Options) { o.Size = size })
	}

	for _, size := range reportSizes {
		add(Sub, func(o *Options) {
			o.Size = size
			o.Messages = min(cmp.Or(base.Messages, reportRecords), retainedBytes/uint64(size))
		})
	}

	for _, s := range []Scenario{E2E, Latency, Fanout} {
		add(s, func(*Options) {})
	}

	for _, members := range []int{1, 8} {
		add(Group, func(o *Options) {
			o.Members = members
			o.Messages = cmp.Or(base.Messages, reportRecords)
		})
	}

	add(E2E, func(o *Options) {
		o.Group = true
		o.Conns = 8
		o.Members = 8
	})
	add(Handshake, func(o *Options) { o.Kex = base.Kex })
	add(Connections, func(o *Options) { o.Conns = base.Conns })
	if nodes > 1 {
		// The run must go on after the leader is killed.
		add(Failover, func(o *Options) { o.Duration = max(o.Duration, 2*killAfter) })
	}
	return list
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

	type section struct{ Title, Text string }
	page := struct {
		Conditions [][2]string
		Pictures   []chart.Chart
		Sections   []section
	}{Conditions: results[0].Conditions.lines(), Pictures: draw(results)}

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

	return errors.Join(safefile.WriteFile(filepath.Join(dir, ReportPage), b.Bytes(), 0o644),
		safefile.WriteFile(filepath.Join(dir, ReportRaw), append(raw, '\n'), 0o644))
}

// draw draws the plots for which there are results.
func draw(results []*Result) []chart.Chart {
	latencies := map[string]*hdrhistogram.Histogram{}
	for _, r := range results {
		if slices.Contains([]Scenario{Latency, E2E, Failover}, r.Scenario) {
			maps.Copy(latencies, r.histograms())
		}
	}

	list := []chart.Chart{
		plotSizes("Throughput by payload", "MB/s", results, func(size float64, row *spreadRow) float64 {
			return cmp.Or(row.median("publish rate"), row.median("read rate")) * size / 1e6
		}),
		plotSizes("Server CPU by payload", "CPU-seconds per million records", results,
			func(_ float64, row *spreadRow) float64 { return row.median("server CPU") }),
		plotLatency("Latency by percentile", latencies),
	}

	for _, r := range results {
		if r.Scenario == Handshake {
			for _, f := range []string{"handshake rate", "server CPU", "bytes received"} {
				list = append(list, plotRows("Handshakes: "+f, r, f))
			}
		}
	}
	return slices.DeleteFunc(list, func(c chart.Chart) bool { return len(c.Lines) == 0 })
}

// median returns the median of a figure, or 0 if the row does not have it.
func (r *spreadRow) median(name string) float64 {
	if s := r.find(name); s != nil {
		return s.Median
	}
	return 0
}

var reportPage = template.Must(template.New("").Parse(`<!doctype html>
<html lang="en"><head><meta charset="utf-8"><title>waxwing bench</title>
<style>body{font:16px/1.5 sans-serif;max-width:70em;margin:2em auto;padding:0 1em}
pre{overflow-x:auto;background:#f4f4f4;padding:1em;font-size:13px}
td{padding:0 1em 0 0;vertical-align:top}figure>svg{max-width:100%;height:auto}</style></head><body>
<h1>waxwing bench</h1>
<p>Every record of every run was verified: figures of a run in which one was lost, doubled, out of order or changed are
marked as no result. All of it is in raw.json.</p>
<h2>Conditions</h2>
<table>{{range .Conditions}}<tr><th scope="row" align="left">{{index . 0}}</th>
<td>{{index . 1}}</td></tr>{{end}}</table>
<h2>Charts</h2>
{{range .Pictures}}<figure>{{.SVG}}</figure>
{{end}}{{range .Sections}}<h2>{{.Title}}</h2>
<pre>{{.Text}}</pre>
{{end}}</body></html>
`))
