package bench

import (
	"cmp"
	"encoding/csv"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// WriteGobench writes one line for each row and run in the format of Go benchmarks, for benchstat.
func (r *Result) WriteGobench(w io.Writer) error {
	fmt.Fprintf(w, "goos: %s\ngoarch: %s\npkg: waxwing/bench\n", runtime.GOOS, runtime.GOARCH)
	for _, line := range r.headLines() {
		if line[0] != "note" {
			fmt.Fprintf(w, "%s: %s\n", strings.ToLower(line[0]), line[1])
		}
	}

	for _, run := range r.Runs {
		for _, row := range run.Rows {
			fmt.Fprintf(w, "BenchmarkWaxwing/%s/%s-%d\t1", r.Scenario, hyphenated(row.Name), r.Conditions.Cores)
			for _, f := range row.Figures {
				fmt.Fprintf(w, "\t%s %s-%s", strconv.FormatFloat(f.Value, 'g', -1, 64), hyphenated(f.Name),
					hyphenated(f.Unit))
			}
			if _, err := fmt.Fprintln(w); err != nil {
				return err
			}
		}
	}

	return nil
}

// hyphenated joins the words of a text with hyphens.
func hyphenated(text string) string {
	return strings.ReplaceAll(strings.ReplaceAll(text, ",", ""), " ", "-")
}

// WriteCSV writes one line for each figure, after the conditions as comments.
func (r *Result) WriteCSV(w io.Writer) error {
	head := [][2]string{{"bench", string(r.Scenario)}}
	head = append(head, r.headLines()...)
	head = append(head, [2]string{"verified", r.verdict()})
	for _, line := range head {
		if _, err := fmt.Fprintf(w, "# %s: %s\n", line[0], line[1]); err != nil {
			return err
		}
	}

	c := csv.NewWriter(w)
	rows := [][]string{{"scenario", "run", "row", "figure", "unit", "value"}}
	for n, run := range r.Runs {
		for _, row := range run.Rows {
			for _, f := range row.Figures {
				rows = append(rows, []string{string(r.Scenario), strconv.Itoa(n + 1), row.Name, f.Name, f.Unit,
					strconv.FormatFloat(f.Value, 'g', -1, 64)})
			}
		}
	}

	return c.WriteAll(rows)
}

// histograms returns the latencies of all runs by row and kind.
func (r *Result) histograms() map[string]*hdrhistogram.Histogram {
	all := map[string]*hdrhistogram.Histogram{}
	for _, run := range r.Runs {
		for _, row := range run.Rows {
			for what, h := range row.histograms {
				name := row.Name
				if len(row.histograms) > 1 || what != row.Name {
					name += " " + what
				}
				if h.TotalCount() == 0 {
					continue
				}
				if all[name] == nil {
					all[name] = newHistogram()
				}
				all[name].Merge(h)
			}
		}
	}

	return all
}

// hgrmTicks is how many lines a .hgrm file has for each halving of the distance to 100 %.
const hgrmTicks = 5

// WriteHistograms writes the latencies in milliseconds as .hgrm files for HdrHistogram's plotters. Several histograms
// get a file each, with its name before the extension. It returns the file names.
func (r *Result) WriteHistograms(file string) (files []string, err error) {
	all := r.histograms()
	for _, what := range slices.Sorted(maps.Keys(all)) {
		name := file
		if len(all) > 1 {
			ext := filepath.Ext(file)
			name = strings.TrimSuffix(file, ext) + "-" + hyphenated(what) + ext
		}

		f, err := safefile.Create(name)
		if err != nil {
			return files, err
		}

		_, err = all[what].PercentilesPrint(f, hgrmTicks, 1e6)
		if err = cmp.Or(err, f.Close()); err != nil {
			return files, fmt.Errorf("write %s: %w", name, err)
		}
		files = append(files, name)
	}

	return files, nil
}
