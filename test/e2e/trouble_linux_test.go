package e2e

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestPauseDoesNotCountAsHanging stops the process while a write hangs. The write still gets the 10 s of
// storage.stall_end in which the process runs, so one that is merely interrupted by a pause ends nothing.
func TestPauseDoesNotCountAsHanging(t *testing.T) {
	suite.Need(t, suite.Full)
	t.Parallel()
	s := newBrokerProcess(t)
	s.Spawn("n1", failpoint.EnvVar+"=raft.append=hang@30",
		"WAXWING_STORAGE_STALL_REJECT=", "WAXWING_STORAGE_STALL_END=") // the defaults
	s.Await("n1")
	c := s.dial("orders")
	go func() {
		for err := error(nil); err == nil; {
			_, err = c.Publish(t.Context(), "a", client.Record{})
		}
	}()

	s.process().AwaitLog("the disk does not respond") // after 5 s
	s.process().Signal(syscall.SIGSTOP)
	<-time.After(8 * time.Second) // the pause itself
	s.process().Signal(syscall.SIGCONT)
	code := exitCodeOf(s.process().Wait())
	if log := s.process().Log(); code != cmdtest.ExitStalled || !regexp.MustCompile(`has taken 1[01]s`).MatchString(log) {
		t.Errorf("exit code %d, want %d after a write of 10 s", code, cmdtest.ExitStalled)
	}
}

// TestTooManyOpenFilesIsNoDamage lets the opening of an old segment fail at each of its files in turn.
func TestTooManyOpenFilesIsNoDamage(t *testing.T) {
	suite.Need(t, suite.Full)
	s := newBrokerProcess(t)
	s.start()
	c := s.dial("orders")
	for range 4 { // each fills a segment
		if _, err := c.Publish(t.Context(), "old", client.Record{Body: make([]byte, 1000<<10)}); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Publish(t.Context(), "old", client.Record{Body: make([]byte, 100<<10)}); err != nil {
			t.Fatal(err)
		}
	}

	if _, err := admin.New(c).SaveSnapshot(t.Context(), io.Discard, admin.SnapshotOptions{}); err != nil { // it seals them
		t.Fatal(err)
	}
	if err := s.process().Stop(t.Context()); err != nil {
		t.Fatal(err)
	}

	s.start()
	c = s.dial("orders")
	read := func() error {
		sub, err := c.Subscribe(t.Context(), client.SubscribeOptions{Topics: []string{"old"}, From: client.Earliest()})
		if err != nil {
			return err
		}
		defer sub.Close()
		_, err = sub.Next(t.Context())
		return err
	}

	pid, failures := s.process().PID(), 0
	var limit unix.Rlimit
	if err := unix.Prlimit(pid, unix.RLIMIT_NOFILE, nil, &limit); err != nil {
		t.Fatal(err)
	}

	open, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
	if err != nil {
		t.Fatal(err)
	}

	for limit.Cur = uint64(len(open)); ; limit.Cur++ {
		if err := unix.Prlimit(pid, unix.RLIMIT_NOFILE, &limit, nil); err != nil {
			t.Fatal(err)
		}

		err := read()
		if err == nil {
			break
		}

		failures++
		if errors.Is(err, client.ErrCorrupt) || failures == 100 {
			t.Fatalf("with %d descriptors: %v", limit.Cur, err)
		}
	}

	s.kill()
	if log := s.process().Log(); failures < 2 || strings.Contains(log, "corrupt") {
		t.Errorf("%d reads failed; the log:\n%s", failures, log)
	}
}

// TestServiceRestartsAfterACrash: systemd's unit gives up for a wrong configuration, but not for a crash.
func TestServiceRestartsAfterACrash(t *testing.T) {
	unit, err := os.ReadFile("../../deploy/package/waxwing.service")
	if err != nil {
		t.Fatal(err)
	}

	final := strings.Fields(string(regexp.MustCompile(`RestartPreventExitStatus=(.*)`).FindSubmatch(unit)[1]))
	s := newBrokerProcess(t)
	s.Spawn("n1", failpoint.EnvVar+"=raft.set=panic-before")
	if code := exitCodeOf(s.process().Wait()); code == 0 || slices.Contains(final, fmt.Sprint(code)) {
		t.Errorf("a panic exits with %d, and the unit is not restarted after %v", code, final)
	}

	s.Set(map[string]string{"storage.segment_bytes": "1"})
	if code, words := s.startFails(); !slices.Contains(final, fmt.Sprint(code)) {
		t.Errorf("a wrong configuration exits with %d, and the unit is restarted for ever: %s", code, words)
	}
}

// TestPortProbesAreNotLogged: load balancers connect and close, every few seconds.
func TestPortProbesAreNotLogged(t *testing.T) {
	suite.Need(t, suite.Full)
	s := newProcesses(t, processtest.Options{Nodes: 1, HTTPS: true, Kafka: true})
	s.start()
	at := s.Address("n1")
	for _, address := range []string{at.Client, at.Peer, at.HTTPS, at.Kafka} {
		c, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		c.(*net.TCPConn).CloseWrite()
		io.Copy(io.Discard, c) // until the broker has dealt with it
		c.Close()
	}

	c, err := net.Dial("tcp", at.Client)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	fmt.Fprint(c, "GET / HTTP/1.1\r\n\r\n") // this one is no probe
	if log := s.process().AwaitLog("does not look like a TLS handshake"); strings.Count(log, " refused") != 1 {
		t.Errorf("want one refusal in the log:\n%s", log)
	}
}

// TestPauseWhileStopping: the time for clients to leave does not run out during a pause, so the stop is clean.
func TestPauseWhileStopping(t *testing.T) {
	suite.Need(t, suite.Full)
	t.Parallel()
	s := newBrokerProcess(t)
	s.start()
	conf := s.TLS("orders")
	conf.ServerName = "localhost"
	c, err := tls.Dial("tcp", s.process().Ready.HTTPS, conf) // the broker waits up to 5 s for its first request
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	s.process().Signal(syscall.SIGTERM)
	s.process().AwaitLog("stopping")
	<-time.After(time.Second / 2) // only to hit the wait; the test also passes if it does not
	s.process().Signal(syscall.SIGSTOP)
	<-time.After(11 * time.Second) // the pause itself
	s.process().Signal(syscall.SIGCONT)
	if err := s.process().Wait(); err != nil {
		t.Errorf("the broker ended with %v", err)
	}
}

// TestServiceWaitsForTheAgent: systemd tries again if the agent of the Workload API starts after the broker.
func TestServiceWaitsForTheAgent(t *testing.T) {
	s := newBrokerProcess(t)
	s.write("n1.yaml", fmt.Appendf(nil,
		"node: {id: n1, data_dir: %q}\ntrust_domain: test.example\ntls: {workload_api: %q}",
		s.path("data"), "unix:///no/agent.sock"))
	if code, words := s.startFails(); code != cmdtest.ExitFailure ||
		!strings.Contains(words, "check that the agent runs") {
		t.Errorf("exit code %d, want %d: %s", code, cmdtest.ExitFailure, words)
	}
}
