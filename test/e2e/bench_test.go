package e2e

import (
	"bufio"
	"compress/gzip"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/bench"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// result runs a bench, which must succeed, and returns its result.
func (l *commandLine) result(list ...string) *bench.Result {
	l.t.Helper()
	cmd := l.command(l.program, append([]string{"bench", "-o", "json"}, list...)...)
	var errors strings.Builder
	cmd.Stderr = &errors
	out, err := cmd.Output()
	if err != nil {
		l.t.Fatalf("waxwing bench %s: %v: %s%s", strings.Join(list, " "), err, out, errors.String())
	}

	r := new(bench.Result)
	if err := json.Unmarshal(out, r); err != nil {
		l.t.Fatalf("%v: %s", err, out)
	}
	return r
}

// benchScenarios lists the flags of each scenario and the number of rows in its result.
var benchScenarios = []struct {
	name   string
	shared bool
	list   []string
	rows   map[string]int
}{
	{"pub", true, []string{"--conns", "2", "--topics", "2", "--size-dist", "uniform:100-1000"},
		map[string]int{"self": 1, "dev1": 1, "dev3": 1}},
	{"sub", true, []string{"--conns", "2", "--topics", "2", "--msgs", "2000"}, map[string]int{"self": 1, "dev1": 1,
		"dev3": 1}},
	{"e2e", true, []string{"--conns", "2", "--members", "2", "--partitions", "3", "--size-dist", "exp"},
		map[string]int{"self": 1, "dev1": 1, "dev3": 1}},
	{"e2e", true, []string{"--conns", "2", "--group", "--members", "2", "--msgs", "500"}, map[string]int{"self": 1,
		"dev1": 1, "dev3": 1}},
	{"group", true, []string{"--members", "2", "--msgs", "2000"}, map[string]int{"self": 1, "dev1": 1, "dev3": 1}},
	{"latency", true, []string{"--conns", "2", "--rate", "500"}, map[string]int{"self": 1, "dev1": 1, "dev3": 1}},
	{"fanout", true, []string{"--conns", "2", "--members", "5", "--window", "64"}, map[string]int{"self": 1, "dev1": 1,
		"dev3": 1}},
	{"pub", true, []string{"--conns", "2", "--kex", "x25519", "--reuse", "none,ticket,conn", "--msgs", "50"},
		map[string]int{"self": 3, "dev1": 3, "dev3": 3}},
	{"latency", true, []string{"--conns", "2", "--reuse", "ticket", "--rate", "100"}, map[string]int{"self": 1,
		"dev1": 1, "dev3": 1}},
	{"connections", false, []string{"--conns", "20"}, map[string]int{"self": 1, "dev1": 1, "dev3": 2}},
	{"failover", false, []string{"--conns", "2", "--duration", "2s"}, map[string]int{"dev3": 1}},
	{"handshake", false, []string{"--conns", "2", "--kex", "x25519", "--msgs", "50"}, map[string]int{"self": 8,
		"dev1": 8, "dev3": 9}},
}

// TestBench runs each scenario briefly on brokers that the bench starts, and checks that all figures are there, not
// their values. In the full suite, scenarios that kill no broker share three nodes. TestBenchReport covers the others,
// and all of them on one node.
func TestBench(t *testing.T) {
	suite.Need(t, suite.Check)
	all := t
	var three *commandLine
	for _, target := range suite.Pick([]string{"self"}, []string{"self", "dev3"}, []string{"self", "dev1", "dev3"}) {
		for _, s := range benchScenarios {
			t.Run(target+"/"+s.name, func(t *testing.T) {
				if s.rows[target] == 0 {
					t.Skip("it needs several nodes")
				}
				if s.name != "pub" {
					suite.Need(t, suite.Full, "bench")
				}
				if !s.shared || target == "self" && s.name != "pub" {
					suite.Need(t, suite.Nightly, "bench")
				}

				d, against := newCommandLine(t), target
				if target == "dev3" && suite.Current() == suite.Full {
					if three == nil {
						three = newCommandLine(all)
						three.dev("--nodes", "3")
					}
					d, against = three, "dev"
				}

				d.t = t
				list := append([]string{s.name, "--against", against, "--warmup", "50ms"}, s.list...)
				if !slices.Contains(list, "--duration") {
					list = append(list, "--duration", suite.Pick("100ms", "100ms", "1s"))
				}
				checkBench(t, d.result(list...), target, against, s.rows[target])
				if d != three {
					d.leavesNothing(t)
				}
			})
		}
	}
}

// TestBenchHandshakeIsBrief: three rows and their gains that fit a terminal. The rest comes with -v.
func TestBenchHandshakeIsBrief(t *testing.T) {
	suite.Need(t, suite.Full, "bench")
	d := newCommandLine(t)
	list := []string{"bench", "handshake", "--against", "self", "--conns", "2", "--msgs", "20", "--warmup", "0s"}
	lead := regexp.MustCompile(`(?m)^full handshake for each record +\d.*\nresumed handshake for each record +\d.*\n` +
		`kept connection +\d.*\n\nResuming gives [\d.]+ times .* connection [\d.]+ times\.\n` +
		`(.* may be noise\.\n)?With bare TLS, resuming gives [\d.]+ times: .*\.$`)
	out := d.must(list...)
	if len(lead.FindAllString(out, -1)) != 1 || regexp.MustCompile(`.{101}|bare TLS pq`).MatchString(out) {
		t.Errorf("want three rows and their gains within 100 columns:\n%s", out)
	}
	if out = d.must(append(list, "-v", "--kex", "x25519")...); !lead.MatchString(out) ||
		!strings.Contains(out, "bare TLS x25519 ticket") || !strings.Contains(out, "Columns:") {
		t.Errorf("want all rows and a legend with -v:\n%s", out)
	}
}

// leavesNothing checks that the bench has removed the folders of its brokers.
func (l *commandLine) leavesNothing(t *testing.T) {
	t.Helper()
	if left, err := os.ReadDir(l.path("tmp")); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

// checkBench checks the parts that every result has.
func checkBench(t *testing.T, r *bench.Result, target, against string, rows int) {
	t.Helper()
	s := r.Scenario
	k, nodes := r.Conditions, map[string]int{"self": 1, "dev1": 1, "dev3": 3}[target]
	if k.Nodes != nodes || !strings.HasPrefix(k.Durability, "fsynced on ") || !k.SameMachine || k.TLS != "TLS 1.3" ||
		k.Group == "" || k.Cores < 1 || k.Load == "" && k.Kernel == "" || (len(k.Notes) > 0) != (target == against) {
		t.Errorf("conditions %+v", k)
	}

	for _, run := range r.Runs {
		if v := run.Verified; (v.Expected == 0) != (s == bench.Connections && target != "dev3") ||
			v.Received != v.Expected || v.Err() != nil {
			t.Errorf("verified %+v", v)
		}
		if len(run.Rows) != rows {
			t.Errorf("%d rows, want %d: %+v", len(run.Rows), rows, run.Rows)
		}

		for _, row := range run.Rows {
			costs := 0

			// with so few connections, the garbage collector may free more memory than they use
			for _, f := range row.Figures {
				if f.Value < 0 && !strings.HasSuffix(f.Name, " of a connection") || f.Unit == "" || f.Name == "" {
					t.Errorf("%s: %+v", row.Name, f)
				}
				if strings.Contains(f.Name, "CPU") || strings.Contains(f.Name, "memory") {
					costs++
				}
			}

			if _, ok := row.Get("server heap and stacks of a connection"); ok != (row.Name == "open" &&
				target != "self") {
				t.Errorf("%s: %+v", row.Name, row.Figures)
			}

			published, ok := row.Get("published")
			idle := ok && published.Value == 0 // costs are per message, and a slow machine may finish none in a short run
			if wanted := !idle && s != bench.Failover && row.Name != "storm" && (s != bench.Connections ||
				target != "self"); wanted && costs == 0 {
				t.Errorf("%s: no costs: %+v", row.Name, row.Figures)
			}
			if f, ok := row.Get("share resumed, metrics"); ok && f.Value != map[bool]float64{
				true: 1}[strings.HasSuffix(row.Name, " ticket")] {
				t.Errorf("%s: %v resumed", row.Name, f.Value)
			}
		}
	}
}

// TestBenchDelay: no acknowledgement is faster than the round trips that were added.
func TestBenchDelay(t *testing.T) {
	suite.Need(t, suite.Full, "bench")
	r := newCommandLine(t).result("pub", "--against", "dev3", "--delay", "40ms", "--delay-on", "nodes,clients",
		"--window", "1", "--msgs", "5", "--warmup", "0s")
	if f, _ := r.Runs[0].Rows[0].Get("publish p50"); f.Value < 79 {
		t.Errorf("%+v, with 40 ms to the leader and 40 ms from there to a majority", f)
	}
}

// TestBenchContext measures an existing broker through its metrics, and checks that impossible requests are refused.
func TestBenchContext(t *testing.T) {
	suite.Need(t, suite.Full)
	d := newCommandLine(t)
	p, _ := d.dev()
	r := d.result("pub", "--against", "dev", "--msgs", "100", "--warmup", "0s", "--metrics", p.Ready.HTTPS, "--runs",
		"2")
	if f, ok := r.Runs[0].Rows[0].Get("server memory now"); !ok || f.Value <= 0 {
		t.Errorf("the metrics were not read: %+v", r.Runs[0].Rows[0].Figures)
	}
	if out := d.must("bench", "pub", "--context", "dev", "--msgs", "10", "--warmup", "0s"); !strings.Contains(out,
		"all 11 records came back once") {
		t.Errorf("the table says %s", out)
	}

	if out := d.must("topic", "ls"); strings.Contains(out, "bench.") {
		t.Errorf("topics were left behind: %s", out)
	}

	for want, list := range map[string][]string{
		"size 10: use 40":                 {"--size", "10"},
		"window 0: use 1":                 {"--window", "0"},
		"context \"dev2\" does not exist": {"--against", "dev2"},
		"size distribution \"x\"":         {"--size-dist", "x"},
		"duration 0s":                     {"--duration", "0s"},
		"no such file":                    {"--against", "dev1", "--dir", d.path("nowhere")},
		"bench has table":                 {"--against", "dev", "-o", "raw"},
		"or nodes with --against dev3":    {"--against", "dev", "--delay", "1ms", "--delay-on", "nodes"},
		"give a round trip":               {"--against", "dev", "--delay-on", "clients"},
		"end in .svg":                     {"--against", "dev", "--plot", "x.gif"},
	} {
		if out, code := d.run(append([]string{"bench", "pub"}, list...)...); code != cmdtest.ExitUsage &&
			code != cmdtest.ExitNotFound || !strings.Contains(out, want) {
			t.Errorf("%v: exit code %d, %s", list, code, out)
		}
	}
}

// TestBenchInterrupt interrupts a bench and checks that it prints the results so far.
func TestBenchInterrupt(t *testing.T) {
	suite.Need(t, suite.Full)
	d := newCommandLine(t)
	d.dev()
	cmd := d.command(d.program, "bench", "pub", "--against", "dev", "--duration", "1h", "--warmup", "0s", "--window",
		"1", "-o", "json")
	var out, errors strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &errors
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Process.Kill() // fails if it has ended

	d.must("sub", "bench.>", "--count", "20", "-q") // the bench is now publishing
	if err := cmd.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err == nil || cmd.ProcessState.ExitCode() != cmdtest.ExitInterrupt {
		t.Fatalf("exit code %d, want %d: %s%s", cmd.ProcessState.ExitCode(), cmdtest.ExitInterrupt, out.String(),
			errors.String())
	}

	r := new(bench.Result)
	if err := json.Unmarshal([]byte(out.String()), r); err != nil || !r.Interrupted || len(r.Runs) != 1 {
		t.Fatalf("%v: %s", err, out.String())
	}
	if n, _ := r.Runs[0].Rows[0].Get("published"); n.Value < 20 || r.Runs[0].Verified.Received < uint64(n.Value) {
		t.Errorf("%v published, verified %+v", n.Value, r.Runs[0].Verified)
	}
	if out := d.must("topic", "ls"); strings.Contains(out, "bench.") {
		t.Errorf("topics were left behind: %s", out)
	}
}

// TestBenchFailoverContext measures brokers that the bench did not start: it asks the user to kill one, and continues
// with the others.
func TestBenchFailoverContext(t *testing.T) {
	suite.Need(t, suite.Full, "bench")
	d := newCommandLine(t)
	p, _ := d.dev("--nodes", "3")
	nodes := devProcesses(t, p)
	cmd := d.command(d.program, "bench", "failover", "--against", "dev", "--duration", "5s", "--warmup", "10ms", "-o",
		"json")
	var out strings.Builder
	cmd.Stdout = &out
	asks, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Process.Kill() // fails if it has ended
	killed := ""
	for lines := bufio.NewScanner(asks); lines.Scan(); {
		if strings.HasPrefix(lines.Text(), "target: ") {
			continue
		}

		m := regexp.MustCompile(`now kill the leader, (\S+) `).FindStringSubmatch(lines.Text())
		if m == nil {
			t.Errorf("it says %s", lines.Text())
			continue
		}
		killed = m[1]
		if err := nodes[killed].Kill(); err != nil {
			t.Fatal(err)
		}
	}
	if err := cmd.Wait(); err != nil || killed == "" {
		t.Fatalf("%v, %q killed: %s", err, killed, out.String())
	}
	r := new(bench.Result)
	if err := json.Unmarshal([]byte(out.String()), r); err != nil || len(r.Runs) != 1 ||
		r.Runs[0].Verified.Err() != nil {
		t.Fatalf("%v: %s", err, out.String())
	}
	if f, ok := r.Runs[0].Rows[0].Get("pause, slowest publisher"); !ok || f.Value <= 0 {
		t.Errorf("%+v", r.Runs[0].Rows[0])
	}
}

// TestBenchFiles writes a result in every format and compares two results.
func TestBenchFiles(t *testing.T) {
	suite.Need(t, suite.Full)
	d := newCommandLine(t)
	d.dev()
	list := []string{"bench", "latency", "--against", "dev", "--msgs", "200", "--rate", "2000", "--warmup", "0s",
		"--runs", "2"}

	for form, want := range map[string]string{"csv": "latency,2,latency,deliver p99,ms,",
		"gobench": "BenchmarkWaxwing/latency/latency-", "table": "figures are medians of 2 runs"} {
		if out := d.must(append(list, "-o", form)...); !strings.Contains(out, want) {
			t.Errorf("-o %s: %s", form, out)
		}
	}

	for _, name := range []string{"a.json", "b.json"} {
		out := d.must(append(list, "-q", "-o", "json", "--hgrm", "l.hgrm", "--plot", "l.svg")...)
		if err := os.WriteFile(d.path(name), []byte(out), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	for name, want := range map[string]string{"l-latency-publish.hgrm": "#[Mean", "l-latency-deliver.hgrm": "#[Mean",
		"l.svg": "</svg>"} {
		if text, err := os.ReadFile(d.path(name)); err != nil || !strings.Contains(string(text), want) {
			t.Errorf("%s: %v: %.300s", name, err, text)
		}
	}

	out := d.must("bench", "compare", "a.json", "a.json", "-o", "json")
	var same []bench.Comparison
	if err := json.Unmarshal([]byte(out), &same); err != nil || len(same) < 10 {
		t.Fatalf("%v: %s", err, out)
	}

	for _, c := range same {
		if c.A.Runs != 2 || c.A != c.B || c.Ratio != 1 && c.A.Median != 0 || c.MinRatio > c.Ratio ||
			c.MaxRatio < c.Ratio {
			t.Errorf("compared with itself: %+v", c)
		}
	}

	if out := d.must("bench", "compare", "a.json", "b.json"); !strings.Contains(out, "publish rate") ||
		!strings.Contains(out, "B/A") {
		t.Errorf("compare says %s", out)
	}

	for _, list := range [][]string{{"compare", "a.json", "l.svg"}, {"compare", "a.json", "nothing.json"}, {"all"}} {
		if out, code := d.run(append([]string{"bench"}, list...)...); code != cmdtest.ExitUsage {
			t.Errorf("%v: exit code %d, %s", list, code, out)
		}
	}

	if out, code := d.run("topic", "ls", "-o", "csv"); code != cmdtest.ExitUsage {
		t.Errorf("-o csv of topic ls: exit code %d, %s", code, out)
	}
}

// report writes a short report on brokers of the bench, and checks every result.
func (l *commandLine) report(target string, list ...string) []*bench.Result {
	l.t.Helper()
	l.must(append([]string{"bench", "all", "--against", target, "--report", "out", "--duration", "50ms", "--warmup",
		"0s", "--runs", "1", "--msgs", "1000", "--conns", "20", "--kex", "x25519"}, list...)...)
	l.leavesNothing(l.t)
	raw, err := os.ReadFile(l.path("out/raw.json"))
	if err != nil {
		l.t.Fatal(err)
	}

	results, err := bench.ParseResults("raw.json", raw)
	if err != nil {
		l.t.Fatal(err)
	}

	l.firstScreen("out/report.html")
	for _, r := range results {
		for _, s := range benchScenarios {
			if s.name == string(r.Scenario) {
				checkBench(l.t, r, target, target, s.rows[target])
				break
			}
		}
	}

	return results
}

// TestBenchReport writes a report of all scenarios on one node and checks the page.
func TestBenchReport(t *testing.T) {
	suite.Need(t, suite.Full, "bench")
	t.Parallel()
	d := newCommandLine(t)
	if results := d.report("dev1", "--profile", "profiles"); len(results) != 18 {
		t.Errorf("%d results", len(results))
	}

	d.hasProfiles("profiles", "client", "dev")
	page, err := os.ReadFile(d.path("out/report.html"))
	if err != nil || strings.Count(string(page), `class="picture`) < 6 || strings.Contains(string(page), "NO RESULT") {
		t.Errorf("%v, %d plots", err, strings.Count(string(page), `class="picture`))
	}

	for _, foreign := range []string{"src=", "http-equiv", "<script", "<link"} {
		if strings.Contains(string(page), foreign) {
			t.Errorf("the page is not self-contained: it has %s", foreign)
		}
	}
}

// firstScreen returns the part of a report that is not folded away. It must have one chart, and no figure may be
// missing from a sentence.
func (l *commandLine) firstScreen(file string) string {
	l.t.Helper()
	page, err := os.ReadFile(l.path(file))
	if err != nil {
		l.t.Fatal(err)
	}

	if bad := regexp.MustCompile(`.*( - (records|stored|new|ms|per)|%!|NaN|publish \w+ none).*`).Find(page); bad != nil {
		l.t.Errorf("%s has a missing figure or a cryptic name: %s", file, bad)
	}

	first, _, _ := strings.Cut(string(page), "<details>")
	if strings.Count(first, "<figure>") != 1 || !strings.Contains(first, "fsynced on") {
		l.t.Errorf("%s does not begin with the conditions and one chart:\n%s", file, first)
	}
	return first
}

// TestBenchReportOfOneScenario covers handshakes, and the scenarios that "bench all" leaves out.
func TestBenchReportOfOneScenario(t *testing.T) {
	suite.Need(t, suite.Full, "bench")
	d := newCommandLine(t)
	d.dev()

	for line, want := range map[string]string{
		"handshake --conns 1" + briefly:   "median of 3 runs",
		"pub --delay 1ms" + briefly:       "Added round trip: 1ms",
		"compression" + briefly:           "json, compressed",
		"jobs --members 1 --duration 1ms": "ideal queue",
	} {
		d.must(strings.Fields("bench " + line + " --against dev --report new/page.html")...)
		if first := d.firstScreen("new/page.html"); !strings.Contains(first, want) {
			t.Errorf("%s: want %q:\n%s", line, want, first)
		}
	}

	before := d.firstScreen("new/page.html")
	out, code := d.run("bench", "pub", "-s", "127.0.0.1:1", "--report", "new/page.html")
	if code != cmdtest.ExitConnect || d.firstScreen("new/page.html") != before {
		t.Errorf("without a broker: exit code %d, want that the earlier report stays: %s", code, out)
	}

	for _, path := range []string{"", "report.pdf", "new/page.html/below.html"} {
		out, code := d.run("bench", "pub", "--report", path)
		if code != cmdtest.ExitUsage || strings.Contains(out, "target:") {
			t.Errorf("--report %q: exit code %d, want a refusal before the measurement: %s", path, code, out)
		}
	}
}

// unzipped returns the content of a gzip file.
func unzipped(name string) (string, error) {
	f, err := os.Open(name)
	if err != nil {
		return "", err
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		return "", err
	}
	text, err := io.ReadAll(z)
	return string(text), err
}

// hasProfiles checks that the profiles of all processes exist and have the right types.
func (l *commandLine) hasProfiles(dir string, processes ...string) {
	l.t.Helper()
	for _, process := range processes {
		for kind, counts := range map[string]string{"cpu": "nanoseconds", "allocs": "alloc_space",
			"mutex": "contentions", "block": "contentions"} {
			file := l.path(filepath.Join(dir, process+"."+kind+".pprof"))
			if text, err := unzipped(file); err != nil || !strings.Contains(text, counts) {
				l.t.Errorf("%s: %v, %d bytes", file, err, len(text))
			}
		}
	}

	if all, err := filepath.Glob(l.path(filepath.Join(dir, "*"))); err != nil || len(all) != 4*len(processes) {
		l.t.Errorf("profiles: %q, %v", all, err)
	}
}

// TestBenchKills runs the scenarios on three nodes that kill brokers or move between them.
func TestBenchKills(t *testing.T) {
	suite.Need(t, suite.Full, "bench")
	t.Parallel()
	d := newCommandLine(t)
	if results := d.report("dev3", "--only", "handshake,connections,failover"); len(results) != 3 {
		t.Errorf("%d results of three", len(results))
	}
	if out, code := d.run("bench", "all", "--report", "out", "--only", "pub,mail"); code != cmdtest.ExitUsage ||
		!strings.Contains(out, "--only mail: with these brokers, choose from") {
		t.Errorf("exit code %d, %s", code, out)
	}
}
