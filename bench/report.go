package bench

import (
	"bytes"
	_ "embed"
	"errors"
	"fmt"
	"html/template"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/internal/chart"
)

// Outcome is what Run has returned for some options. Without a result or an error, the scenario was not run.
type Outcome struct {
	Options Options
	Result  *Result
	Err     error
}

func (m Outcome) hasRuns() bool { return m.Result != nil && len(m.Result.Runs) > 0 }

// Began reports whether the brokers were reached, and have created the topics of the scenario.
func (m Outcome) Began() bool { return m.Result != nil && m.Result.Conditions.Cores > 0 }

// Title tells a measurement from the others of a Plan.
func (m Outcome) Title() string {
	o := &m.Options
	switch {
	case o.grouped():
		return fmt.Sprintf("%s (%s)", o.Scenario, plural(o.Members, "member"))
	case o.Scenario == Pub || o.Scenario == Sub:
		return fmt.Sprintf("%s (%s)", o.Scenario, o.sizeText())
	}
	return string(o.Scenario)
}

// Report presents outcomes to somebody who did not run the benchmark.
type Report []Outcome

// Results returns the results that have figures.
func (r Report) Results() []*Result {
	results := []*Result{}
	for _, m := range r {
		if m.hasRuns() {
			results = append(results, m.Result)
		}
	}
	return results
}

// Chart returns the main chart as SVG. It is empty if no scenario has succeeded.
func (r Report) Chart() template.HTML {
	findings := r.mainFindings()
	if len(findings) == 0 {
		return ""
	}
	return findings[0].Chart.SVG()
}

//go:embed report.tmpl
var reportTemplate string

// Page returns an HTML page that needs no other file.
func (r Report) Page() ([]byte, error) {
	page, err := template.New("report").Funcs(template.FuncMap{"number": number}).Parse(reportTemplate)
	if err != nil {
		return nil, err
	}

	var b bytes.Buffer
	err = page.Execute(&b, struct {
		Conditions, Problems [][2]string
		Findings             []*finding
		Chart                template.HTML
		Verified             bool
		BySize               []chart.Chart
		Sections             []section
	}{r.conditions(), r.problems(), r.mainFindings(), r.Chart(), r.verified(), r.plotsBySize(), r.sections()})
	return b.Bytes(), err
}

// mainFindings returns one finding for each scenario, so that they fit on a screen. Handshakes come first.
func (r Report) mainFindings() (list []*finding) {
	seen := map[Scenario]bool{}
	for _, m := range r {
		o := &m.Options
		findings := m.findings()
		otherSize := len(r) > 1 && o.Size != Defaults(o.Scenario).Size
		if len(findings) == 0 || otherSize || seen[o.Scenario] {
			continue
		}

		seen[o.Scenario] = true
		if o.Scenario == Handshake {
			list = slices.Insert(list, 0, findings[0])
		} else {
			list = append(list, findings[0])
		}
	}
	return list
}

// conditions returns the conditions that all scenarios share.
func (r Report) conditions() [][2]string {
	i := slices.IndexFunc(r, Outcome.Began)
	if i < 0 {
		return nil
	}

	first := r[i].Result
	c := &first.Conditions
	runs := plural(len(first.Runs), "run")
	if len(r) > 1 {
		runs = plural(r[i].Options.Runs, "run") // the first scenario may have failed early
	}

	lines := [][2]string{
		{"Target", fmt.Sprintf("%s, version %s. A record is %s.", c.Target, c.Broker, c.Durability)},
		{"Machine", c.machine() + "."},
		{"Measured", fmt.Sprintf("%s, %s of %s, over mutual %s.", first.Began.UTC().Format("2 January 2006, 15:04 MST"),
			runs, c.Measured, c.TLS)},
	}

	// Of several sizes, the findings show the default one.
	payload := c.Payload
	if len(r) > 1 {
		defaults := Defaults(Pub)
		payload = fmt.Sprintf("%s %s, unless another size is named", defaults.sizeText(), defaults.Payload)
	}
	lines = append(lines, [2]string{"Payload", payload + "."})

	if len(c.Notes) > 0 {
		lines = append(lines, [2]string{"Notes", strings.Join(c.Notes, "; ") + "."})
	}
	return lines
}

// problems lists the scenarios that have failed, are incomplete or were capped, each with its reason. Scenarios with
// the same reason share a line.
func (r Report) problems() (lines [][2]string) {
	for _, m := range r {
		problem := m.problem()
		if problem == "" {
			continue
		}

		i := slices.IndexFunc(lines, func(line [2]string) bool { return line[1] == problem })
		if i < 0 {
			lines = append(lines, [2]string{m.Title(), problem})
		} else {
			lines[i][0] += ", " + m.Title()
		}
	}
	return lines
}

// problem says why figures are missing or could mislead, or returns "".
func (m Outcome) problem() string {
	switch {
	case m.Err != nil && !errors.Is(m.Err, ErrNoResult):
		return "Failed: " + m.Err.Error()
	case !m.hasRuns():
		return "Not measured, because the benchmark ended early."
	case m.Result.Interrupted:
		return "Interrupted, so the result is incomplete."
	}

	var all spreadRow
	for _, row := range m.Result.spreads() {
		all.limits = append(all.limits, row.limits...)
	}
	if len(all.limits) > 0 {
		return "The rate was " + all.cappedBy() + ", so it does not show how fast the brokers are."
	}
	return ""
}

// verified reports whether a scenario has published records and got them all back.
func (r Report) verified() bool {
	return slices.ContainsFunc(r, func(m Outcome) bool {
		return m.Err == nil && m.hasRuns() && m.Result.Runs[0].Verified.Expected > 0
	})
}

// section has the details of one outcome.
type section struct {
	Title, Problem string
	Findings       []*finding
	Latency        chart.Chart
	Conditions     [][2]string
	Tables         []figureTable
}

// figureTable has all figures of one row.
type figureTable struct {
	Title, CappedBy string
	Figures         []*spread
}

func (r Report) sections() (list []section) {
	for _, m := range r {
		if !m.hasRuns() {
			continue
		}

		s := section{Title: m.Title(), Problem: m.problem(), Findings: m.findings()}
		s.Conditions = append(m.Result.Conditions.lines(), [2]string{"verified", m.Result.verdict()})

		// Handshakes have too many modes for one plot.
		if m.Err == nil && !m.Options.sequential() {
			s.Latency = plotLatency("Latency by percentile", m.Result.histograms())
		}

		for _, row := range m.Result.spreads() {
			s.Tables = append(s.Tables, figureTable{row.label, row.cappedBy(), row.spreads})
		}
		list = append(list, s)
	}
	return list
}
