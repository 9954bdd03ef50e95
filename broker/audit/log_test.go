package audit_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/audit"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// run writes the lines that fill logs and returns them.
func run(t *testing.T, o audit.Options, fill func(*audit.Log)) (lines []map[string]any) {
	t.Helper()
	var out bytes.Buffer
	if o.File == "" {
		o.Writer = &out
	}

	o.Node = "n1"
	l := audit.New(o)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- l.Run(ctx) }()
	fill(l)
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
	return parse(t, out.String())
}

func parse(t *testing.T, text string) (lines []map[string]any) {
	t.Helper()
	for line := range strings.Lines(text) {
		m := map[string]any{}
		if err := json.Unmarshal([]byte(line), &m); err != nil {
			t.Fatalf("%v: %q", err, line)
		}
		lines = append(lines, m)
	}
	return lines
}

// TestPeerTextStaysOneEscapedLine: text from a peer is one escaped line of limited length, whatever it contains.
//
// Catalogue: P-10.
func TestPeerTextStaysOneEscapedLine(t *testing.T) {
	hostile := "a\nb\x1b[31m\u202eevil\x00" + strings.Repeat("x", 1<<20)
	got := run(t, audit.Options{}, func(l *audit.Log) {
		l.Logger().Info("denied", "identity", hostile, "resource", hostile, "empty", "", "error",
			fmt.Errorf("%s", hostile))
	})
	if len(got) != 1 {
		t.Fatalf("%d lines", len(got))
	}

	for _, key := range []string{"identity", "resource", "error"} {
		v, _ := got[0][key].(string)
		if v == "" || len(v) > 5000 || strings.ContainsAny(v, "\n\x1b\x00\u202e") {
			t.Errorf("%s: %d bytes: %.60q", key, len(v), v)
		}
	}

	first := got[0]
	if first["empty"] != nil || first["event"] != "denied" || first["node"] != "n1" || first["time"] == nil {
		t.Errorf("%.200v", first)
	}
}

// TestRepeatsAreCounted: each caller gets 20 lines of an event per second, and the rest is counted. Successful
// changes and the first read of a topic are never suppressed, and one caller does not affect another.
func TestRepeatsAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got := run(t, audit.Options{}, func(l *audit.Log) {
			log := l.Logger()
			for i := range 1000 {
				log.Info("denied", "identity", "a", "resource", i)
				log.Info(audit.Change, "identity", "a", "resource", i, "outcome", "ok")
				log.Info(audit.Change, "identity", "c", "resource", i, "outcome", "not_found")
				log.Info(audit.Read, "identity", "d", "resource", i%100)
				synctest.Wait()
			}

			log.Info("denied", "identity", "b")
			time.Sleep(3 * time.Second)
			log.Info("denied", "identity", "a")
			synctest.Wait()
		})

		count := map[string]int{}
		for _, m := range got {
			key := fmt.Sprint(m["event"], " ", m["identity"])
			if m["event"] == "repeated" {
				count[key] += int(m["count"].(float64))
				continue
			}
			count[key]++
		}

		want := map[string]int{"denied a": 21, "denied b": 1, "change a": 1000, "repeated a": 980,
			"change c": 20, "repeated c": 980, "read d": 120, "repeated d": 880}
		if fmt.Sprint(count) != fmt.Sprint(want) {
			t.Errorf("%v, want %v", count, want)
		}
	})
}

// hung is a disk that hangs until it is closed.
type hung chan struct{}

func (h hung) Write(p []byte) (int, error) {
	<-h
	return len(p), nil
}

// TestHungDiskHoldsNobodyUp: a hanging disk does not block callers, and the log later reports the lost lines.
func TestHungDiskHoldsNobodyUp(t *testing.T) {
	suite.Need(t, suite.Check)
	var out bytes.Buffer
	disk := make(hung)
	l := audit.New(audit.Options{Writer: writers{disk, &out}})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- l.Run(ctx) }()
	const all = 20_000
	for range all {
		l.Logger().Info(audit.Change, "resource", strings.Repeat("x", 1000), "outcome", "ok")
	}

	close(disk)
	cancel()
	<-done
	written, lost := 0, 0
	for _, m := range parse(t, out.String()) {
		if m["event"] == "lost" {
			lost += int(m["count"].(float64))
			continue
		}
		written++
	}

	if lost == 0 || written+lost != all {
		t.Errorf("%d written, %d lost, of %d", written, lost, all)
	}
}

type writers struct {
	first  hung
	second *bytes.Buffer
}

func (w writers) Write(p []byte) (int, error) {
	if _, err := w.first.Write(p); err != nil {
		return 0, err
	}
	return w.second.Write(p)
}

// TestFile: a missing folder or a full disk only loses lines, which the log counts. Reopen creates a file that was
// moved away, and a file that is too large is rotated.
func TestFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "later")
		name := filepath.Join(dir, "audit.log")
		read := func(name string) []map[string]any {
			text, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			return parse(t, string(text))
		}

		run(t, audit.Options{File: name, BytesMax: 4096}, func(l *audit.Log) {
			say := func(resource string) {
				l.Logger().Info(audit.Change, "resource", resource, "outcome", "ok")
				synctest.Wait()
			}

			say("lost 1")
			say("lost 2")
			if err := os.Mkdir(dir, 0o700); err != nil {
				t.Fatal(err)
			}

			say("first")
			if got := read(name); len(got) != 2 || got[0]["event"] != "lost" || got[0]["count"] != 2.0 {
				t.Errorf("%v", got)
			}
			if err := os.Rename(name, name+".moved"); err != nil {
				t.Fatal(err)
			}

			l.Reopen()
			synctest.Wait()
			say("second")
			if got := read(name); len(got) != 1 || got[0]["resource"] != "second" {
				t.Errorf("%v", got)
			}

			for range 60 {
				say("more")
			}
		})

		newest, older := read(name), read(name+".1")
		if len(newest) == 0 || len(older) == 0 {
			t.Errorf("%d lines, %d in the older file", len(newest), len(older))
		}

		for _, n := range []string{name, name + ".1"} {
			if info, err := os.Stat(n); err != nil || info.Size() > 4096 || info.Mode().Perm() != 0o600 {
				t.Errorf("%s: %v, %v", n, info, err)
			}
		}
	})
	run(t, audit.Options{File: "/dev/full"}, func(l *audit.Log) { l.Logger().Info("connect") })
}
