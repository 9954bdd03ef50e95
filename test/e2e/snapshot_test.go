package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// program runs waxwing in its own process, with an issued identity and more environment variables.
func (p *brokerProcess) program(name string, env []string, list ...string) (stderr string, err error) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.t.Context(), 5*time.Minute)
	defer cancel()

	c := exec.CommandContext(ctx, os.Args[0], list...)
	c.Dir = p.Dir
	c.Env = append(os.Environ(), cmdtest.AsProgram+"=1", "WAXWING_CONFIG_DIR="+p.path("config"),
		"WAXWING_CERT="+p.path(name+".crt"), "WAXWING_KEY="+p.path(name+".key"), "WAXWING_CA="+p.path("roots.crt"))
	if process := p.process(); process != nil && process.Ready.Client != "" {
		c.Env = append(c.Env, "WAXWING_SERVER="+process.Ready.Client)
	}

	c.Env = append(c.Env, env...)
	var words bytes.Buffer
	c.Stderr = &words
	err = c.Run()
	if ctx.Err() != nil {
		err = fmt.Errorf("%v did not end: %w", list, context.Cause(ctx))
	}
	return words.String(), err
}

// verifySnapshot verifies a snapshot and returns its index and number of records.
func verifySnapshot(t *testing.T, name string) (index, records uint64) {
	t.Helper()
	f, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	r, err := recovery.VerifySnapshot(t.Context(), f)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return r.Head.Index, r.Contents.Records
}

// TestSaveFaults makes every step of snapshot save fail or kill the program. The file then has its old content or the
// whole new snapshot, and the next save works.
func TestSaveFaults(t *testing.T) {
	suite.Need(t, suite.Full)
	s := newBrokerProcess(t)
	s.start()
	c := s.dial("ops")
	publish := func() {
		t.Helper()
		if _, err := c.Publish(t.Context(), "orders", client.Record{Body: make([]byte, 20_000)}); err != nil {
			t.Fatal(err)
		}
	}

	publish()
	name := s.path("backup")
	if words, err := s.program("ops", nil, "snapshot", "save", name); err != nil {
		t.Fatal(err, words)
	}

	for _, point := range []string{"snapshot.create", "snapshot.write", "snapshot.sync", "snapshot.prove",
		"snapshot.rename", "snapshot.syncdir"} {
		for _, action := range []failpoint.Action{failpoint.Error, failpoint.ErrorDone, failpoint.CrashBefore,
			failpoint.CrashAfter} {
			t.Run(point+"="+string(action), func(t *testing.T) {
				if point != "snapshot.prove" && point != "snapshot.rename" {
					suite.Need(t, suite.Full, "B-01 C-05")
				}

				old, before := verifySnapshot(t, name)
				publish()
				words, err := s.program("ops", []string{failpoint.EnvVar + "=" + point + "=" + string(action)},
					"snapshot", "save", "--force", name)
				if err == nil {
					t.Fatal("the fault was not met")
				}

				crash := action == failpoint.CrashBefore || action == failpoint.CrashAfter
				var exit *exec.ExitError
				if errors.As(err, &exit) && exit.Exited() == crash {
					t.Errorf("%v: %s", err, words)
				}

				index, records := verifySnapshot(t, name)
				renamed := point == "snapshot.syncdir" || point == "snapshot.rename" &&
					(action == failpoint.ErrorDone || action == failpoint.CrashAfter)
				if whole := index > old && records == before+1; whole != renamed || !whole &&
					(index != old || records != before) {
					t.Errorf("index %d, %d records; before it was %d, %d", index, records, old, before)
				}
				if _, err := os.Stat(name + ".tmp"); err == nil && !crash {
					t.Error("the temporary file was left")
				}

				if words, err := s.program("ops", nil, "snapshot", "save", "--force", name); err != nil {
					t.Error(err, words)
				}
				if _, records := verifySnapshot(t, name); records != before+1 {
					t.Errorf("%d records in the next snapshot, want %d", records, before+1)
				}
				if left, _ := filepath.Glob(s.path("backup*")); strings.Join(left, " ") != name {
					t.Errorf("left: %v", left)
				}
			})
		}
	}
}

// besideBackup is about how many records are published during a backup.
const besideBackup = 20_000

// TestBackupOfARunningBrokerRestores saves backups of a broker while a client publishes, kills the broker, restores the
// last backup and starts another broker on it. The records of the journal are there from the first one on, with their
// bytes and publisher, as many as the file says, and at least those acknowledged before the backup. Publishing
// continues.
//
// Catalogue: B-01.
func TestBackupOfARunningBrokerRestores(t *testing.T) {
	suite.Need(t, suite.Full)
	s := newBrokerProcess(t)
	s.start()
	c := s.dial("orders")
	s.issue(ca.Request{Name: "ops"})
	j := beginJournal(t, c, "")
	before := c.Welcome().Cluster
	var acked int64

	for range suite.Pick(1, 1, 20) {
		for until := acked + 3000; acked < until; { // three segments later
			select {
			case acked = <-j.acked:
			case <-t.Context().Done():
				t.Fatal("no acknowledgements any more")
			}
		}

		saved := make(chan error, 1)
		go func() {
			words, err := s.program("ops", nil, "snapshot", "save", "--force", s.path("backup"))
			if err != nil {
				err = fmt.Errorf("%w: %s", err, words)
			}
			saved <- err
		}()

		least, publishing := acked, j.acked
		for waiting := true; waiting; {
			if acked >= least+besideBackup {
				publishing = nil // pause publishing, so that the next backup ends
			}
			select {
			case <-publishing:
				acked++
			case err := <-saved:
				if err != nil {
					t.Fatal(err)
				}
				waiting = false
			}
		}

		if _, records := verifySnapshot(t, s.path("backup")); records < uint64(least) {
			t.Errorf("%d records in the backup, %d were acknowledged before", records, least)
		}
	}

	_, records := verifySnapshot(t, s.path("backup"))
	for acked <= int64(records) { // publishing continues after the backup
		acked = <-j.acked
	}

	published := j.end()
	s.kill()
	if records >= uint64(published) {
		t.Errorf("%d records in the backup of %d: it was not taken under load", records, published)
	}
	if words, err := s.program("ops", nil, "snapshot", "restore", s.path("backup"), "--data-dir", s.path("restored"),
		"--node-id", "n1"); err != nil {
		t.Fatal(err, words)
	}

	s.start("WAXWING_NODE_DATA_DIR=" + s.path("restored"))
	reader := s.dial("billing")
	(&journal{t: t, c: reader}).verify(s, int64(records))
	if after := reader.Welcome().Cluster; after == before || after == "" {
		t.Errorf("cluster %q, was %q", after, before)
	}

	ack, err := reader.Publish(t.Context(), journalTopic, client.Record{Body: []byte("next")})
	if err != nil || ack.Offset != int64(records) {
		t.Errorf("publish behind the backup: %+v, %v", ack, err)
	}
	t.Logf("%d of %d records were in the last backup", records, published)
}
