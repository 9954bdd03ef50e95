package bench

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"text/tabwriter"
)

// ParseResults parses a result in JSON, or the raw results of a report. file names the text in errors.
func ParseResults(file string, text []byte) (list []*Result, err error) {
	text = bytes.TrimSpace(text)
	if bytes.HasPrefix(text, []byte("[")) {
		err = json.Unmarshal(text, &list)
	} else {
		list = []*Result{new(Result)}
		err = json.Unmarshal(text, list[0])
	}

	if err != nil {
		return nil, fmt.Errorf("%s holds no results: %w; write them with waxwing bench ... -o json", file, err)
	}

	for _, r := range list {
		if r == nil || r.Version != resultVersion || len(r.Runs) == 0 {
			return nil, fmt.Errorf("%s holds no results of version %d; write them with waxwing bench ... -o json", file,
				resultVersion)
		}
	}
	return list, nil
}

// Comparison compares one figure of two results.
type Comparison struct {
	Scenario string  `json:"scenario"` // with the parameters that differ
	Payload  string  `json:"payload"`
	Row      string  `json:"row"`
	Figure   string  `json:"figure"`
	Unit     string  `json:"unit"`
	A        Spread  `json:"a"`
	B        Spread  `json:"b"`
	Ratio    float64 `json:"ratio"`      // B / A, of the medians
	MinRatio float64 `json:"ratio_from"` // lowest of B / highest of A
	MaxRatio float64 `json:"ratio_to"`   // highest of B / lowest of A
}

// Spread summarises one figure over several runs.
type Spread struct {
	Runs   int     `json:"runs"`
	Median float64 `json:"median"`
	Min    float64 `json:"least"`
	Max    float64 `json:"most"`
}

// Compare compares the figures that both lists have, in the order of a. It pairs results with the same scenario and
// payload: the first with the first, the second with the second.
func Compare(a, b []*Result) (list []Comparison) {
	rest := slices.Clone(b)
	for _, ra := range a {
		i := slices.IndexFunc(rest, ra.comparableTo)
		if i < 0 {
			continue
		}

		theirs := rest[i].spreads()
		rest = slices.Delete(rest, i, i+1)
		for _, row := range ra.spreads() {
			j := slices.IndexFunc(theirs, func(s *spreadRow) bool { return s.name == row.name })
			if j < 0 {
				continue
			}
			for _, s := range row.spreads {
				if other := theirs[j].find(s.Name); other != nil && other.Unit == s.Unit {
					list = append(list, compare(ra, row.name, s, other))
				}
			}
		}
	}

	return list
}

// comparableTo reports whether two results have the same scenario and payload.
func (r *Result) comparableTo(other *Result) bool {
	return r.Scenario == other.Scenario && r.Conditions.Payload == other.Conditions.Payload
}

func compare(r *Result, row string, a, b *spread) Comparison {
	c := Comparison{Scenario: r.title(), Payload: r.Conditions.Payload, Row: row, Figure: a.Name, Unit: a.Unit,
		A: a.Spread, B: b.Spread}
	c.Ratio = ratio(b.Median, a.Median)
	c.MinRatio = ratio(b.Min, a.Max)
	c.MaxRatio = ratio(b.Max, a.Min)
	return c
}

// ratio returns b/a, or 0 if a is 0.
func ratio[T int | uint64 | float64](b, a T) float64 {
	if a == 0 {
		return 0
	}
	return float64(b) / float64(a)
}

// WriteComparison prints ratios with their spread, below the conditions that differ.
func WriteComparison(w io.Writer, a, b []*Result, list []Comparison) error {
	for _, line := range differences(a, b) {
		fmt.Fprintf(w, "%s\n", line)
	}

	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "SCENARIO\tROW\tFIGURE\tUNIT\tA\tB\tB/A\tFROM\tTO")
	for _, c := range list {
		spread := [2]string{"-", "-"}
		if c.A.Runs > 1 || c.B.Runs > 1 {
			spread = [2]string{number(c.MinRatio), number(c.MaxRatio)}
		}

		medianRatio := "-"
		if c.A.Median != 0 {
			medianRatio = number(c.Ratio)
		}

		fmt.Fprintf(t, "%s %s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", c.Scenario, c.Payload, c.Row, c.Figure, c.Unit,
			number(c.A.Median), number(c.B.Median), medianRatio, spread[0], spread[1])
	}

	return t.Flush()
}

// differences returns the conditions that differ in the first pair of results.
func differences(a, b []*Result) (lines []string) {
	for _, ra := range a {
		if j := slices.IndexFunc(b, ra.comparableTo); j >= 0 {
			la := ra.Conditions.lines()
			lb := b[j].Conditions.lines()

			// The lists may differ in their number of notes. Padding both lets the loop reach the end of the longer one.
			none := slices.Repeat([][2]string{{"note", "none"}}, max(len(la)-len(lb), len(lb)-len(la)))
			la = append(la, none...)
			lb = append(lb, none...)
			for i := range min(len(la), len(lb)) {
				if la[i] != lb[i] {
					lines = append(lines, fmt.Sprintf("%s differs:\n  A: %s\n  B: %s", la[i][0], la[i][1], lb[i][1]))
				}
			}
			return lines
		}
	}
	return nil
}
