package bench_test

import (
	"encoding/xml"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/bench"
)

// handshakes returns an outcome with these rates for full handshakes, resumed ones and a kept connection in each run.
func handshakes(runs ...[3]float64) bench.Outcome {
	result := &bench.Result{Conditions: bench.Conditions{Cores: 2, Notes: []string{"fsync is free"}}}
	for _, rates := range runs {
		var run bench.RunResult
		for i, reuse := range []string{"none", "ticket", "conn"} {
			figures := []bench.Figure{{Name: "message rate", Value: rates[i]}, {Name: "latency p50", Value: 20}}
			run.Rows = append(run.Rows, bench.Row{Name: "publish pq " + reuse, Figures: figures})
		}
		result.Runs = append(result.Runs, run)
	}
	return bench.Outcome{Options: bench.Defaults(bench.Handshake), Result: result}
}

func TestChartShowsThreeWaysWithTheirSpread(t *testing.T) {
	report := bench.Report{handshakes([3]float64{100, 200, 700}, [3]float64{90, 300, 1000}, [3]float64{150, 190, 800})}
	svg := string(report.Chart())

	var picture struct {
		Texts []string `xml:"svg>text"`
	}
	if err := xml.Unmarshal([]byte(svg), &picture); err != nil {
		t.Fatal(err)
	}

	want := []string{"full handshake for each record", "100", "resumed handshake for each record", "200",
		"kept connection", "800"}
	if !slices.Equal(picture.Texts[1:7], want) {
		t.Errorf("got the texts %q, want %q after the title", picture.Texts, want)
	}
	if !strings.Contains(svg, `width="80.00%"`) || !strings.Contains(svg, `x1="70.00%" x2="100.00%"`) {
		t.Errorf("want a bar to 800 of 1000, with a line from 700 to 1000:\n%s", svg)
	}
}

func TestFirstScreenClaimsOnlyWhatWasMeasured(t *testing.T) {
	for name, c := range map[string]struct {
		change         func(*bench.Outcome)
		want, unwanted string
	}{
		"success":     {func(*bench.Outcome) {}, "Resuming gives 2.0 times", "overlap"},
		"notes":       {func(*bench.Outcome) {}, "fsync is free", "Failed"},
		"failed":      {func(m *bench.Outcome) { m.Err = errors.New("<lost>") }, "Failed: &lt;lost&gt;", "<svg"},
		"not run":     {func(m *bench.Outcome) { m.Result = nil }, "Not measured", "<svg"},
		"interrupted": {func(m *bench.Outcome) { m.Result.Interrupted = true }, "Interrupted", "Failed"},
		"fixed rate":  {func(m *bench.Outcome) { m.Options.Rate = 100 }, "rate was set to 100", "times the rate"},
		"no records":  {func(m *bench.Outcome) { *m = handshakes([3]float64{}) }, "0 records/s", "NaN"},
		"capped": {func(m *bench.Outcome) { m.Result.Runs[0].Rows[0].CappedBy = []string{"a quota"} },
			"capped by a quota", "times the rate"},
		"noise": {func(m *bench.Outcome) { *m = handshakes([3]float64{1, 2, 9}, [3]float64{3, 4, 9}) },
			"overlap", "Failed"},
	} {
		outcome := handshakes([3]float64{100, 200, 800})
		c.change(&outcome)
		page, err := bench.Report{outcome}.Page()
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}

		first, _, _ := strings.Cut(string(page), "<details")
		if !strings.Contains(first, c.want) || strings.Contains(first, c.unwanted) {
			t.Errorf("%s: want %q and not %q:\n%s", name, c.want, c.unwanted, first)
		}
	}
}
