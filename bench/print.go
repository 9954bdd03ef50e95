package bench

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"slices"
	"text/tabwriter"

	"github.com/waxwing-mq/waxwing/internal/units"
)

// WriteTable writes a result for people: the conditions and the figures of each row. For several runs it shows the
// median, the minimum and the maximum.
func (r *Result) WriteTable(w io.Writer) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(t, "bench\t%s\n", r.Scenario)
	for _, line := range r.headLines() {
		fmt.Fprintf(t, "%s\t%s\n", line[0], line[1])
	}

	fmt.Fprintf(t, "verified\t%s\n", r.verdict())
	if err := t.Flush(); err != nil {
		return err
	}

	// Handshake has many rows with the same figures, so it gets one line for each row.
	rows := r.spreads()
	if r.Scenario == Handshake {
		return writeMatrix(w, rows, handshakeColumns)
	}

	width := 0
	for _, row := range rows {
		for _, s := range row.spreads {
			width = max(width, len(s.Name))
		}
	}

	for _, row := range rows {
		fmt.Fprintf(w, "\n%s\n", row.name)
		for _, s := range row.spreads {
			if _, err := fmt.Fprintf(w, "  %-*s  %12s %s%s\n", width, s.Name, number(s.Median), s.Unit,
				s.bounds()); err != nil {
				return err
			}
		}
	}

	return nil
}

// handshakeColumns are the figures of the handshake table and their column titles.
var handshakeColumns = [][2]string{
	{"message rate", "records/s"}, {"handshake rate", "handshakes/s"}, {"latency p50", "p50 ms"},
	{"latency p99", "p99 ms"}, {"latency p99.9", "p99.9 ms"}, {roundTrips, "trips"},
	{"client CPU", "client us"}, {"server CPU", "server us"}, {"CPU of client and server", "both us"},
	{"bytes sent", "B up"}, {"bytes received", "B down"},
	{"share resumed, client", "resumed"}, {"share resumed, metrics", "by broker"}, {rateOfBare, "rate/bare"},
	{cpuOfBare, "CPU/bare"},
}

// writeMatrix writes one line for each row. For several runs it shows medians.
func writeMatrix(w io.Writer, rows []*spreadRow, columns [][2]string) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintf(t, "\n\t")
	for _, c := range columns {
		fmt.Fprintf(t, "%s\t", c[1])
	}

	for _, row := range rows {
		fmt.Fprintf(t, "\n%s\t", row.name)
		for _, c := range columns {
			fmt.Fprintf(t, "%s\t", row.cell(c[0]))
		}
		if len(row.limits) > 0 {
			fmt.Fprint(t, "  ", row.cappedBy())
		}
	}

	fmt.Fprint(t, "\n\n", handshakeLegend)
	return t.Flush()
}

const handshakeLegend = `Rows: "publish" sends a record, "connect" ends at WELCOME, and "bare TLS" uses a
server with only crypto/tls. "none" makes full handshakes, "ticket" resumes, "conn" stays open.
Columns: us are microseconds of CPU, and B are bytes, for each handshake; with "conn", CPU for each
record. "trips" are round trips, with --delay. "resumed" and "by broker" are the share of resumed
handshakes as clients and brokers count it. The last two compare with bare TLS.
`

// cell returns the median of a figure, or a dash.
func (r *spreadRow) cell(name string) string {
	if s := r.find(name); s != nil {
		return number(s.Median)
	}
	return "-"
}

// median returns the median of a figure, or 0 if the row does not have it.
func (r *spreadRow) median(name string) float64 {
	if s := r.find(name); s != nil {
		return s.Median
	}
	return 0
}

// verdict describes the result of the verification.
func (r *Result) verdict() string {
	var v Verification
	for _, run := range r.Runs {
		v.add(run.Verified)
	}

	text := fmt.Sprintf("all %d records came back once, in order and unchanged", v.Expected)
	if r.Conditions.Hold > 0 { // a group promises neither order nor a single delivery
		text = fmt.Sprintf("all %d records came back unchanged and were acknowledged, with %d redeliveries",
			v.Expected, v.Redelivered)
	}
	if v.Expected == 0 {
		text = "nothing was published"
	}
	if err := v.Err(); err != nil {
		text = "NO RESULT: " + err.Error()
	}

	if len(r.Runs) > 1 {
		text += fmt.Sprintf("; figures are medians of %d runs", len(r.Runs))
	}
	if r.Interrupted {
		text += "; the benchmark was interrupted, so the result is incomplete"
	}
	return text
}

// spread has the values of one figure in several runs.
type spread struct {
	Figure
	Spread
	values []float64 // sorted
}

func (s *spread) add(value float64) {
	s.values = append(s.values, value)
	slices.Sort(s.values)
	n := len(s.values)
	s.Spread = Spread{Runs: n, Median: (s.values[(n-1)/2] + s.values[n/2]) / 2, Min: s.values[0], Max: s.values[n-1]}
}

func (s *spread) bounds() string {
	if len(s.values) < 2 {
		return ""
	}
	return fmt.Sprintf(" (runs: %s to %s)", number(s.Min), number(s.Max))
}

// spreadRow holds the spreads of one row.
type spreadRow struct {
	name    string
	label   string // the name in plain words
	spreads []*spread
	limits  []string // Row.CappedBy of all runs
}

// spreads groups the figures of all runs by row and name, in their original order.
func (r *Result) spreads() []*spreadRow {
	var rows []*spreadRow
	for _, run := range r.Runs {
		for _, row := range run.Rows {
			i := slices.IndexFunc(rows, func(s *spreadRow) bool { return s.name == row.Name })
			if i < 0 {
				i = len(rows)
				rows = append(rows, &spreadRow{name: row.Name, label: cmp.Or(row.label, row.Name)})
			}
			rows[i].limits = append(rows[i].limits, row.CappedBy...)
			for _, f := range row.Figures {
				rows[i].add(f)
			}
		}
	}

	return rows
}

func (r *spreadRow) add(f Figure) {
	s := r.find(f.Name)
	if s == nil {
		s = &spread{Figure: f}
		r.spreads = append(r.spreads, s)
	}
	s.add(f.Value)
}

func (r *spreadRow) find(name string) *spread {
	for _, s := range r.spreads {
		if s.Name == name {
			return s
		}
	}
	return nil
}

// number formats a number with three to four significant digits and separated thousands.
func number(v float64) string {
	switch a := math.Abs(v); {
	case a >= 1000:
		return units.Thousands(fmt.Sprintf("%.0f", v))
	case a >= 100:
		return fmt.Sprintf("%.0f", v)
	case a >= 10:
		return fmt.Sprintf("%.1f", v)
	case a == 0:
		return "0"
	}
	return fmt.Sprintf("%.3f", v)
}
