package main

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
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

// TestEveryJob runs every job on one node of each system: each row names what an acknowledgement means.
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
		for _, name := range systems {
			chosen, err := choose("-systems", name, kinds)
			if err != nil {
				t.Fatal(err)
			}
			if !hasRow(table, j.name, name, chosen[0].durability) {
				t.Errorf("no row %q of %s with its durability in\n%s", j.name, name, table)
			}
		}
	}
}

func hasRow(table string, cells ...string) bool {
	for line := range strings.Lines(table) {
		rest, ok := line, true
		for _, c := range cells {
			if ok {
				_, rest, ok = strings.Cut(rest, c+"  ")
			}
		}
		if ok {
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
	if !hasRow(table, "one at a time", "waxwing-1", "fsynced on 1 node") {
		t.Errorf("the other system has no row:\n%s", table)
	}
	if _, _, err := runPeers(t, "-waxwing", binary, "-systems", "redis-1"); err == nil ||
		!strings.Contains(err.Error(), "none of the systems") {
		t.Errorf("with nothing to run: %v", err)
	}
}
