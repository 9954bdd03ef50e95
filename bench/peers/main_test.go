package main

import (
	"bytes"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/bench"
	"github.com/waxwing-mq/waxwing/test/harness/apachekafka"
)

// TestMain is a nats-server where a test starts this program as one.
func TestMain(m *testing.M) {
	if name := os.Getenv(serverEnv); name != "" {
		exit(serveNATS(name))
	}
	os.Exit(m.Run())
}

// runPeers does every job once, briefly, and returns the table.
func runPeers(t *testing.T, args ...string) (table, log string, err error) {
	t.Helper()
	var stdout, stderr bytes.Buffer
	args = append([]string{"-rounds", "1", "-records", "160", "-slow", "10", "-steady", "50ms", "-scratch",
		t.TempDir()}, args...)
	err = run(t.Context(), args, &stdout, &stderr)
	return stdout.String(), stderr.String(), err
}

// TestEveryJob runs every job on one node of each system: each result is verified, and names what an acknowledgement
// means.
func TestEveryJob(t *testing.T) {
	systems := []string{"waxwing-1", "nats-1"}
	if _, err := exec.LookPath("redis-server"); err == nil {
		systems = append(systems, "redis-1")
	} else {
		t.Log("without redis-1: ", err)
	}

	table, log, err := runPeers(t, "-systems", strings.Join(systems, ","))
	if err != nil {
		t.Fatalf("%v\n%s", err, log)
	}

	for _, j := range allJobs {
		if j.scenario == bench.Jobs {
			j.name = "jobs of 1 ms"
		}

		for _, name := range systems {
			if !hasResult(t, table, j.name, name) {
				t.Errorf("no result %q of %s with its durability in\n%s", j.name, name, table)
			}
		}

		if n := strings.Count(table, "  "+j.name+"  "); n < len(systems)-1 {
			t.Errorf("%d lines compare %q", n, j.name)
		}
	}
}

func TestCostHasARowForEachSetup(t *testing.T) {
	var stdout, stderr bytes.Buffer
	args := []string{"-cost", "-rounds", "1", "-slow", "20", "-scratch", t.TempDir()}
	if err := run(t.Context(), args, &stdout, &stderr); err != nil {
		t.Fatalf("%v\n%s", err, &stderr)
	}

	for _, setup := range costSetups {
		if !strings.Contains(stdout.String(), "\n"+setup.name+"  ") {
			t.Errorf("no row %q in\n%s", setup.name, &stdout)
		}
	}
}

func TestSequentialHasARowForEachJob(t *testing.T) {
	var stdout, stderr bytes.Buffer
	args := []string{"-sequential", "-rounds", "1", "-steady", "50ms", "-scratch", t.TempDir()}
	if err := run(t.Context(), args, &stdout, &stderr); err != nil {
		t.Fatalf("%v\n%s", err, &stderr)
	}

	for _, j := range sequentialJobs {
		if !strings.Contains(stdout.String(), "\n"+j.name+"  ") {
			t.Errorf("no row %q in\n%s", j.name, &stdout)
		}
	}
}

// TestThreeNodes also has the fast batches of NATS, and two rounds.
func TestThreeNodes(t *testing.T) {
	systems, jobs := []string{"waxwing-3", "nats-3-fast"}, []job{allJobs[0], allJobs[6]}
	table, log, err := runPeers(t, "-rounds", "2", "-systems", strings.Join(systems, ","), "-jobs",
		strings.Join(names(jobs), ","))
	if err != nil {
		t.Fatalf("%v\n%s", err, log)
	}
	if got := strings.Count(table, "medians of 2 runs"); got != len(systems)*len(jobs) {
		t.Errorf("%d results have both rounds in\n%s", got, table)
	}
}

// TestKafkasProtocol runs the jobs without members, twice on the same servers.
func TestKafkasProtocol(t *testing.T) {
	systems := []string{"waxwing-3-kafka", "kafka-3"}
	if err := apachekafka.Need(); err != nil {
		t.Skip(err)
	}

	table, log, err := runPeers(t, "-systems", strings.Join(systems, ","), "-warmup", "1ms", "-partitions", "3",
		"-payload", "json", "-compress")
	if err != nil {
		t.Fatalf("%v\n%s", err, log)
	}

	for _, j := range allJobs {
		for _, name := range systems {
			if hasResult(t, table, j.name, name) == j.shares() {
				t.Errorf("%q of %s should be there: %v\n%s", j.name, name, !j.shares(), table)
			}
		}
	}
}

func hasResult(t *testing.T, table, job, system string) bool {
	t.Helper()
	chosen, err := choose("-systems", system, kinds)
	if err != nil {
		t.Fatal(err)
	}

	for result := range strings.SplitSeq(table, "\ntarget ") {
		if strings.HasPrefix(strings.TrimSpace(result), system+",") && strings.Contains(result, chosen[0].durability) &&
			strings.Contains(result, "\n"+job+"\n") && strings.Contains(result, " records came ") {
			return true
		}
	}
	return false
}

// TestWithoutRedis: a system that this machine does not have is named, with what to do, and the others have their rows.
func TestWithoutRedis(t *testing.T) {
	binary := filepath.Join(t.TempDir(), "waxwing")
	if err := build(t.Context(), binary); err != nil {
		t.Fatal(err)
	}

	t.Setenv("PATH", t.TempDir())
	table, log, err := runPeers(t, "-waxwing", binary, "-systems", "redis-1,waxwing-1", "-jobs", "one at a time")
	if err != nil {
		t.Fatalf("%v\n%s", err, log)
	}

	for _, text := range []string{table, log} {
		if !strings.Contains(text, "redis-1 is LEFT OUT") || !strings.Contains(text, "apt-get install redis-server") {
			t.Errorf("nothing says that redis-1 is missing:\n%s", text)
		}
	}

	if !hasResult(t, table, "one at a time", "waxwing-1") {
		t.Errorf("the other system has no row:\n%s", table)
	}
	if _, _, err := runPeers(t, "-waxwing", binary, "-systems", "redis-1"); err == nil ||
		!strings.Contains(err.Error(), "none of the systems") {
		t.Errorf("with nothing to run: %v", err)
	}
}

// TestLibraries runs every job with each library for a moment. The programs verify the records.
func TestLibraries(t *testing.T) {
	for _, language := range []string{"python", "node", "java", "celery"} {
		t.Run(language, func(t *testing.T) {
			args := []string{"-languages", language, "-rounds", "1", "-slow", "10", "-scratch", t.TempDir()}
			if language != "celery" {
				args = append(args, "-records", "160")
			}

			var table, log bytes.Buffer
			err := run(t.Context(), args, &table, &log)
			for _, l := range libraries {
				if l.language == language {
					t.Run(l.name, func(t *testing.T) {
						if missing := l.check(t.Context()); missing != nil {
							t.Skip(missing)
						}

						jobs := []string{"pipelined", "one at a time", "group"}
						if l.name == "nats-core" || l.name == "nats.js" {
							jobs = append(jobs, "fast batch")
						}
						if language == "celery" {
							jobs = []string{"send and work", "send", "work, prefork, early acks", "work, threads, late acks"}
						}

						for _, job := range jobs {
							if err != nil || !regexp.MustCompile(l.name+" +"+job+" +[1-9]").Match(table.Bytes()) {
								t.Fatalf("no rate for %q: %v\n%s%s", job, err, &table, &log)
							}
						}
					})
				}
			}
		})
	}
}

func TestLanguagesRefuseFlagsThatTheyWouldIgnore(t *testing.T) {
	for language, flag := range map[string]string{"node": "-partitions", "celery": "-records"} {
		err := run(t.Context(), []string{"-languages", language, flag, "30"}, io.Discard, io.Discard)
		if err == nil || !strings.Contains(err.Error(), flag+" does not go with -languages") {
			t.Errorf("%s with %s: got %v", language, flag, err)
		}
	}
}

// TestOverview runs every workload on every system for a moment.
func TestOverview(t *testing.T) {
	if err := apachekafka.Need(); err != nil {
		t.Skip(err)
	}

	file := filepath.Join(t.TempDir(), "plot.svg")
	args := []string{"-overview", "-rounds", "1", "-warmup", "0s", "-duration", "50ms", "-slow", "10", "-plot", file,
		"-scratch", t.TempDir()}
	var table, log bytes.Buffer
	if err := run(t.Context(), args, &table, &log); err != nil {
		t.Fatalf("%v\n%s", err, &log)
	}

	plot, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}

	for rival, want := range map[string]int{"Kafka, flush": 9, "Kafka, defaults": 9, "NATS": 5} {
		rows := strings.Count(table.String(), rival)
		bars := strings.Count(string(plot), rival)
		if rows != want || bars != want {
			t.Errorf("%s has %d rows and %d bars, want %d:\n%s", rival, rows, bars, want, &table)
		}
	}
}

// A ratio compares the runs of one round, so that a slow phase of the machine affects both sides.
func TestOverviewPairsRounds(t *testing.T) {
	results := overview{
		{"256 B", "waxwing-3-kafka", "read rate"}: {30, 10, 20},
		{"256 B", "kafka-3", "read rate"}:         {10, 20, 40},
	}

	var table strings.Builder
	err := results.writeTable(&table)
	if err != nil || !strings.HasSuffix(table.String(), " 0.50 (0.50 to 3.00)\n") {
		t.Errorf("%v\n%s", err, &table)
	}
}

func TestOverviewRefusesFlagsThatItWouldIgnore(t *testing.T) {
	for args, want := range map[string]string{
		"-overview -size 100":        "-size does not go with -overview",
		"-overview -systems redis-1": "has no system",
		"-overview -duration 0s":     "above zero",
		"-plot x.svg":                "-plot needs -overview",
	} {
		err := run(t.Context(), strings.Fields(args), io.Discard, io.Discard)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v", args, err)
		}
	}
}
