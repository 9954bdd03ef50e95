package e2e

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// eioCall is a system call to fail, with the number of times that a short run makes it in one thread.
type eioCall struct {
	name string
	hits int
}

// eioCalls are the system calls that change the disk (found with strace -f -c). write is missing: the network uses it
// as well, and what it writes to disk is fsynced.
var eioCalls = []eioCall{{"fsync,fdatasync", 80}, {"pwrite64", 80}, {"msync", 3}, {"ftruncate", 6},
	{"fallocate", 6}, {"rename,renameat,renameat2", 4}, {"unlink,unlinkat", 3}}

// needStrace returns the path of strace, and skips the test if it is missing or may not trace.
func needStrace(t *testing.T, row string) string {
	t.Helper()
	strace, err := exec.LookPath("strace")
	if err == nil {
		err = exec.Command(strace, "-f", "--seccomp-bpf", "-o", os.DevNull, "-e", "trace=fsync", "true").Run()
	}
	if err != nil {
		t.Skipf("%s: calls that fail need strace: %v", row, err)
	}
	return strace
}

// underStrace starts the broker under strace, which makes calls fail and logs each with its time and file.
func (p *brokerProcess) underStrace(row, inject, log string, more ...string) *launch.Process {
	p.t.Helper()
	strace := needStrace(p.t, row)
	calls, _, _ := strings.Cut(inject, ":")
	// With -D the broker stays our child, so we see its exit code.
	under := []string{strace, "-D", "-f", "-qq", "-y", "-ttt", "-o", log, "--seccomp-bpf", "-e", "trace=" + calls, "-e",
		"inject=" + inject}
	return p.SpawnWith("n1", launch.Options{Under: append(under, more...)})
}

// injectedFault is the first failed call in a log.
type injectedFault struct {
	at   time.Time
	line string
}

// injectedLine is "PID TIME call(FD</path>, ...) = -1 EIO (Input/output error) (INJECTED)".
var injectedLine = regexp.MustCompile(`^\d+ +(\d+\.\d+) .*\(INJECTED\)`)

func firstInjected(t *testing.T, log string) (first injectedFault, ok bool) {
	t.Helper()
	f, err := os.Open(log)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()

	s := bufio.NewScanner(f)
	s.Buffer(nil, 1<<20)
	for s.Scan() {
		if m := injectedLine.FindStringSubmatch(s.Text()); m != nil {
			seconds, err := strconv.ParseFloat(m[1], 64)
			if err != nil {
				t.Fatal(err)
			}
			return injectedFault{time.UnixMicro(int64(seconds * 1e6)), s.Text()}, true
		}
	}

	return injectedFault{}, false
}

// ackJournal publishes one record after the other until the broker ends, and notes when each was acknowledged.
type ackJournal struct {
	c     *client.Client
	acked []time.Time
	last  error
}

func (j *ackJournal) run(ctx context.Context, most int) {
	for len(j.acked) < most {
		n := len(j.acked)
		ack, err := j.c.Publish(ctx, journalTopic, client.Record{Body: journalBody(int64(n))})
		if err == nil && ack.Offset != int64(n) {
			err = fmt.Errorf("record %d was acknowledged at offset %d", n, ack.Offset)
		}
		if err != nil {
			j.last = err
			return
		}
		j.acked = append(j.acked, time.Now())
	}
}

// check reads everything back: the acknowledged records, and at most the one in flight.
func (j *ackJournal) check(t *testing.T) {
	t.Helper()
	next := int64(0)
	err := j.c.SubscribeFunc(t.Context(), client.SubscribeOptions{Topics: []string{journalTopic},
		From: client.Earliest(), StopAtEnd: true}, func(m *client.Message) error {
		if m.Offset != next || string(m.Body) != string(journalBody(next)) {
			return fmt.Errorf("offset %d holds another record than %d", m.Offset, next)
		}
		next++
		return nil
	})
	if err != nil && !errors.Is(err, client.ErrNotFound) {
		t.Fatal(err)
	}

	if acked := int64(len(j.acked)); next < acked || next > acked+1 {
		t.Errorf("%d records read, %d were acknowledged", next, acked)
	}
}

// eioRecords fill a few segments of a MiB.
const eioRecords = 3500

// failDisk makes one call fail, checks how the broker ends, and starts it again on the same data.
func failDisk(t *testing.T, call string, nth int) (reached bool) {
	s := newBrokerProcess(t)
	log := s.path("strace.log")
	p := s.underStrace("D-01", fmt.Sprintf("%s:error=EIO:when=%d", call, nth), log)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()

	j := &ackJournal{}
	if s.AwaitReady(ctx, "n1") == nil {
		publishing, stop := context.WithCancel(ctx)
		defer stop()
		go func() { <-p.Done(); stop() }()
		var err error
		if j.c, err = s.tryDial("orders"); err == nil {
			j.run(publishing, eioRecords)
		} else if publishing.Err() == nil {
			t.Logf("ready, and then: %v", err) // it is ending
		}
	}

	first, reached := firstInjected(t, log)
	if !reached {
		s.kill()
		return false
	}

	select {
	case <-p.Done():
	case <-ctx.Done():
		t.Fatalf("the broker goes on after %s\n%s", first.line, p.Log())
	}

	s.checkEnd(p, first, j)
	s.start()
	if j.c == nil {
		j.c = s.dial("orders")
	}

	j.check(t)
	if _, err := j.c.Publish(t.Context(), "after", client.Record{}); err != nil {
		t.Errorf("publish after the restart: %v", err)
	}
	return true
}

// checkEnd checks that the broker's end matches the first failure.
func (p *brokerProcess) checkEnd(process *launch.Process, first injectedFault, j *ackJournal) {
	p.t.Helper()
	var exit *exec.ExitError
	if err := process.Wait(); !errors.As(err, &exit) {
		p.t.Fatalf("after %s\nthe broker ended with %v\n%s", first.line, err, process.Log())
	}

	codes := []int{cmdtest.ExitStorage, cmdtest.ExitStuck, cmdtest.ExitUnreadable}

	// The node's start counter is in each folder, but counts as part of the data folder.
	ofCounter := strings.Contains(first.line, "START") || strings.Contains(process.Log(), "waxwing: data directory: sync ")
	if !strings.Contains(first.line, p.path("data/storage")) || ofCounter {
		codes = append(codes, cmdtest.ExitRaftLog)
	}
	if !slices.Contains(codes, exit.ExitCode()) {
		p.t.Errorf("after %s\nexit code %d, want one of %v\n%s", first.line, exit.ExitCode(), codes, process.Log())
	}
	if text := fmt.Sprintf(`"exit_code":%d`, exit.ExitCode()); j.c != nil && strings.Count(process.Log(), text) != 1 {
		p.t.Errorf("after %s\nnot one log line has %s:\n%s", first.line, text, process.Log())
	}

	onLog := strings.Contains(first.line, ".wal>")
	for i, at := range j.acked {
		if onLog && at.After(first.at) {
			p.t.Errorf("record %d was acknowledged %v after %s", i, at.Sub(first.at), first.line)
		}
	}
}

// TestFailingDiskLosesNothing makes each kind of system call fail with EIO in the real program.
//
// Catalogue: D-01.
func TestFailingDiskLosesNothing(t *testing.T) {
	suite.Need(t, suite.Full, "D-01")
	t.Parallel()
	type failure struct {
		call string
		nth  int
	}

	var failures []failure
	switch {
	case suite.Current() == suite.Full:
		for _, c := range eioCalls {
			for _, n := range []int{1, c.hits} {
				failures = append(failures, failure{c.name, n})
			}
		}
	default:
		for n := 1; n <= 500; n++ {
			for _, c := range eioCalls {
				if n <= 2*c.hits {
					failures = append(failures, failure{c.name, n})
				}
			}
		}
	}

	missed := map[string]int{}
	for _, f := range failures {
		t.Run(fmt.Sprintf("%s@%d", f.call, f.nth), func(t *testing.T) {
			if !failDisk(t, f.call, f.nth) {
				missed[f.call]++
				t.Logf("no thread made so many of these calls")
			}
		})
	}

	t.Logf("%d failures, not reached: %v", len(failures), missed)
}

// TestUnreadableRaftLogStopsTheStart: if the disk cannot return the raft log, the broker does not start and ends with
// the right exit code. The attempt loses nothing.
//
// Catalogue: D-01.
func TestUnreadableRaftLogStopsTheStart(t *testing.T) {
	suite.Need(t, suite.Full, "D-01")
	s := newBrokerProcess(t)
	s.start()
	j := &ackJournal{c: s.dial("orders")}
	j.run(t.Context(), 100)
	s.kill()
	files, err := filepath.Glob(s.path("data/raft/*.wal"))
	if err != nil || len(files) != 1 {
		t.Fatal(files, err)
	}

	p := s.underStrace("D-01", "pread64:error=EIO:when=1+", s.path("strace.log"), "-P", files[0])
	var exit *exec.ExitError
	if err := p.Wait(); !errors.As(err, &exit) || exit.ExitCode() != cmdtest.ExitUnreadable {
		t.Errorf("the broker ended with %v, want exit code %d\n%s", err, cmdtest.ExitUnreadable, p.Log())
	}

	s.start()
	j.check(t)
}

// TestPublishesResumeAfterADiskStall makes the disk hang for longer than 5 s. Publishes are refused and resume by
// themselves when the disk answers. With the default settings the broker ends itself after 10 s.
//
// Catalogue: D-01.
func TestPublishesResumeAfterADiskStall(t *testing.T) {
	suite.Need(t, suite.Full, "D-01")
	t.Parallel()
	strace := needStrace(t, "D-01")
	book := &logBuffer{wrote: make(chan struct{}, 1)}
	s := newBrokerProcess(t)
	s.Log = book
	hang := func() (gone <-chan struct{}, release func()) {
		cmd := exec.Command(strace, "-f", "-qq", "-o", filepath.Join(t.TempDir(), "log"), "-e", "trace=fsync,fdatasync",
			"-e", "inject=fsync,fdatasync:delay_enter=600000000", "-p", strconv.Itoa(s.process().PID()))
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		done := make(chan struct{})
		go func() {
			defer close(done)
			_ = cmd.Wait()
		}()
		return done, func() {
			// the kernel then detaches the broker; strace itself might wait for a process that has ended
			_ = cmd.Process.Kill()
			<-done
		}
	}
	s.start("WAXWING_STORAGE_STALL_REJECT=5s")
	c := s.dial("orders")
	_, err := c.Publish(t.Context(), journalTopic, client.Record{}) // creates the topic while the disk works
	if err != nil {
		t.Fatal(err)
	}
	gone, release := hang()
	for err == nil { // until strace has attached
		select {
		case <-gone:
			t.Skip("D-01: strace may not look at another process here")
		default:
			ctx, cancel := context.WithTimeout(t.Context(), 7*time.Second)
			_, err = c.Publish(ctx, journalTopic, client.Record{})
			cancel()
		}
	}
	if _, ok := errors.AsType[*client.UnknownOutcomeError](err); !ok {
		t.Errorf("while the disk hangs: %v; want unknown", err)
	}
	book.await(t, "the disk does not respond")
	release()
	if _, err := c.Publish(t.Context(), journalTopic, client.Record{}); err != nil {
		t.Errorf("after the disk answered: %v", err)
	}
	book.await(t, "the disk is responding again")
	s.kill()

	s.start("WAXWING_STORAGE_STALL_REJECT=", "WAXWING_STORAGE_STALL_END=") // the defaults
	p := s.process()
	_, release = hang()
	publishing, stop := context.WithCancel(t.Context())
	defer stop()
	go func() {
		for publishing.Err() == nil { // until strace has attached
			_, _ = c.Publish(publishing, journalTopic, client.Record{})
		}
	}()
	book.await(t, fmt.Sprintf(`"exit_code":%d`, cmdtest.ExitStalled))
	release() // strace keeps the rest of a process that has ended
	var exit *exec.ExitError
	if err := p.Wait(); !errors.As(err, &exit) || exit.ExitCode() != cmdtest.ExitStalled {
		t.Errorf("the broker ended with %v, want exit code %d\n%s", err, cmdtest.ExitStalled, p.Log())
	}
}
