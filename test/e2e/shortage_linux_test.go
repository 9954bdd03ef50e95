package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/test/harness/powercut"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// shortRecords fill some segments of 1 MiB.
const shortRecords = 4000

// publishUntilEnd publishes until the broker ends or has accepted this many records.
func (p *brokerProcess) publishUntilEnd(j *ackJournal) {
	p.t.Helper()
	ctx, cancel := context.WithCancel(p.t.Context())
	defer cancel()

	process := p.process()
	go func() {
		select {
		case <-process.Done():
			cancel()
		case <-ctx.Done():
		}
	}()

	j.run(ctx, shortRecords)
	p.t.Logf("%d records acknowledged, then: %v", len(j.acked), j.last)
}

// TestLackOfDescriptorsLosesNothing: a broker that cannot open more files continues or ends itself. No record is lost
// or reported as damaged.
//
// Catalogue: D-08.
func TestLackOfDescriptorsLosesNothing(t *testing.T) {
	suite.Need(t, suite.Full, "D-08")
	s := newBrokerProcess(t)
	s.start()
	j := &ackJournal{c: s.dial("orders")}
	j.run(t.Context(), 10)
	open, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", s.process().PID()))
	if err != nil {
		t.Fatal(err)
	}

	most := unix.Rlimit{Cur: uint64(len(open)), Max: uint64(len(open)) + 64}
	if err := unix.Prlimit(s.process().PID(), unix.RLIMIT_NOFILE, &most, nil); err != nil {
		t.Skipf("D-08: the limit of another process cannot be set here: %v", err)
	}

	s.publishUntilEnd(j)
	if text := s.process().Log(); strings.Contains(text, "corrupt") || strings.Contains(text, "goroutine ") {
		t.Errorf("log:\n%s", text)
	}

	s.kill()
	s.start()
	j.check(t)
	if text := s.process().Log(); strings.Contains(text, "is left out") {
		t.Errorf("log:\n%s", text)
	}
}

// TestReadOnlyDiskLosesNothing: the file system of the data folder becomes read-only, as ext4 does after an error. The
// broker ends itself. Once the folder is writable again, all acknowledged records are there.
//
// Catalogue: D-08.
func TestReadOnlyDiskLosesNothing(t *testing.T) {
	suite.Need(t, suite.Full, "D-08")
	if err := powercut.Missing(t.TempDir()); err != nil {
		t.Skipf("D-08: %v", err)
	}

	s := newBrokerProcess(t)
	s.smallDisk("D-08", "ext4", 1<<30)
	if err := unix.Mount("", s.path("data"), "", unix.MS_REMOUNT|unix.MS_NOATIME, "errors=remount-ro"); err != nil {
		t.Skipf("D-08: remount: %v", err)
	}

	s.start()
	j := &ackJournal{c: s.dial("orders")}
	j.run(t.Context(), 1500)
	if err := os.WriteFile(filepath.Join("/sys/fs/ext4", filepath.Base(s.device()), "trigger_fs_error"), []byte("1"),
		0o200); err != nil {
		t.Skipf("D-08: an error of the file system cannot be made here: %v", err)
	}

	s.publishUntilEnd(j)
	var exit *exec.ExitError
	if err := s.process().Wait(); !errors.As(err, &exit) || exit.ExitCode() == 0 {
		t.Fatalf("the broker ended with %v", err)
	}

	t.Logf("exit code %d", exit.ExitCode())
	if code := exit.ExitCode(); code != cmdtest.ExitRaftLog && code != cmdtest.ExitStorage {
		t.Errorf("exit code %d\n%s", code, s.process().Log())
	}
	if err := unix.Unmount(s.path("data"), 0); err != nil {
		t.Fatal(err)
	}

	if out, err := exec.Command("e2fsck", "-p", "-f", s.path("data.image")).CombinedOutput(); err != nil {
		if e, ok := errors.AsType[*exec.ExitError](err); !ok || e.ExitCode() > 1 { // 1: errors were corrected
			t.Fatalf("e2fsck: %v: %s", err, out)
		}
	}

	if _, err := powercut.Mount(s.path("data.image"), s.path("data")); err != nil {
		t.Fatal(err)
	}

	s.start()
	j.check(t)
}

// device returns the device of the data folder.
func (p *brokerProcess) device() string {
	p.t.Helper()
	mounts, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		p.t.Fatal(err)
	}

	for line := range strings.Lines(string(mounts)) {
		if f := strings.Fields(line); len(f) > 1 && f[1] == p.path("data") {
			return f[0]
		}
	}

	p.t.Fatalf("%s is no mount", p.path("data"))
	return ""
}

// memoryMost is less memory than a broker under load needs.
const memoryMost = 40 << 20

// startInCgroup starts a broker and then limits its memory, so that the broker does not know the limit.
func startInCgroup(t *testing.T, most int) *brokerProcess {
	t.Helper()
	group, s := processtest.NewCgroup(t, most), newBrokerProcess(t)
	s.start()
	if err := group.Add(s.process().PID()); err != nil {
		t.Fatal(err)
	}
	return s
}

// TestLackOfMemoryLosesNothing: a broker that reaches its memory limit may be killed, but loses nothing.
//
// Catalogue: D-08.
func TestLackOfMemoryLosesNothing(t *testing.T) {
	suite.Need(t, suite.Full, "D-08")
	s := startInCgroup(t, memoryMost)
	j := &ackJournal{c: s.dial("orders")}
	s.publishUntilEnd(j)
	s.kill()
	s.start()
	j.check(t)
}
