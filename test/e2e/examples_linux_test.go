package e2e

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestShellService runs the example against three broker processes. The libraries test those in Python and Node.
func TestShellService(t *testing.T) {
	suite.Need(t, suite.Full)
	for _, program := range []string{"curl", "jq"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("%s is missing; install the packages curl and jq", program)
		}
	}

	t.Parallel()
	s := &threeNodes{newProcesses(t, processtest.Options{Nodes: 3, HTTPS: true})}
	s.Start(threeNames...)
	c := s.dial("orders")
	t.Run("bodies stay as they are", func(t *testing.T) { exchangeRecords(t, s, c) })
	t.Run("while the leader is killed", func(t *testing.T) { exchangeAcrossKill(t, s, c) })
}

func exchangeRecords(t *testing.T, s *threeNodes, c *client.Client) {
	const name = "bodies"
	createTopicAndGroup(t, c, name, time.Hour)
	publisher, consumer := startService(t, s, 0, "publish", name), startService(t, s, 1, "consume", name)
	for _, body := range []string{`{"city": "Zürich\n"}`, `@file $HOME %s`, "no UTF-8: \xff\xfe"} {
		fmt.Fprintln(publisher.in, body)
		if acked, got := publisher.line(), consumer.line(); acked != body || got != body {
			t.Fatalf("sent %q, acknowledged %q, consumed %q", body, acked, got)
		}
	}
	awaitSettled(t, c, name)
}

// exchangeAcrossKill kills the leader while both services use it. Every acknowledged record is stored once, consumed
// and settled.
func exchangeAcrossKill(t *testing.T, s *threeNodes, c *client.Client) {
	const name, records, ahead = "failover", 20, 5
	createTopicAndGroup(t, c, name, 2*time.Second)
	leader := slices.Index(threeNames, s.Leader())
	publisher := startService(t, s, leader, "publish", name)
	consumer := startService(t, s, leader, "consume", name)
	for i := range ahead {
		fmt.Fprintln(publisher.in, i)
	}

	consumed := map[string]bool{consumer.line(): true}
	for i := range records {
		if i+ahead < records {
			fmt.Fprintln(publisher.in, i+ahead)
		}
		if acked := publisher.line(); acked != strconv.Itoa(i) {
			t.Fatalf("acknowledgement %d is for %q", i, acked)
		}
		if i == records/2 {
			s.Kill(threeNames[leader])
		}
	}

	awaitSettled(t, c, name)
	if err := consumer.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	for consumer.out.Scan() {
		consumed[consumer.out.Text()] = true
	}
	if err := consumer.cmd.Wait(); err != nil {
		t.Errorf("after SIGTERM the consumer has ended with %v, want 0", err)
	}

	for i := range records {
		if !consumed[strconv.Itoa(i)] {
			t.Errorf("record %d was acknowledged and never consumed", i)
		}
	}

	if info, err := c.Topics().Get(t.Context(), name); err != nil || info.Offsets[0].Next != records {
		t.Errorf("%d records were published, and the topic is %+v, %v", records, info, err)
	}
}

func createTopicAndGroup(t *testing.T, c *client.Client, name string, ackWait time.Duration) {
	if _, err := c.Topics().Create(t.Context(), name, client.TopicSpec{}); err != nil {
		t.Fatal(err)
	}
	spec := client.GroupSpec{Topics: []string{name}, AckWait: ackWait, Backoff: []time.Duration{0}}
	if _, err := c.Groups().Create(t.Context(), name, spec, client.Start{}); err != nil {
		t.Fatal(err)
	}
}

// awaitSettled asks until a group has settled all records. No event tells a client that.
func awaitSettled(t *testing.T, c *client.Client, name string) {
	t.Helper()
	poll.Until(t, "group "+name, 50*time.Millisecond, poll.Timeout, func() error {
		info, err := c.Groups().Get(t.Context(), name)
		if err == nil && info.Positions[0].Pending != 0 {
			return fmt.Errorf("%d records are pending, want none", info.Positions[0].Pending)
		}
		return err
	})
}

// exampleService is a running example.
type exampleService struct {
	t   *testing.T
	in  io.Writer
	out *bufio.Scanner
	cmd *exec.Cmd
}

// startService starts the example, which knows all nodes, and begins with the node first.
func startService(t *testing.T, s *threeNodes, first int, args ...string) *exampleService {
	var urls []string
	for i := range threeNames {
		urls = append(urls, "https://"+s.Address(threeNames[(first+i)%len(threeNames)]).HTTPS)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	t.Cleanup(cancel)

	cmd := exec.CommandContext(ctx, "../../examples/shell/service.sh", args...)
	cmd.Env = append(os.Environ(), "no_proxy=*", "WAXWING_API="+strings.Join(urls, ","),
		"WAXWING_CA="+s.path("roots.crt"), "WAXWING_CERT="+s.path("orders.crt"), "WAXWING_KEY="+s.path("orders.key"))
	cmd.Stderr, cmd.SysProcAttr = t.Output(), &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) } // the shell's curl, too
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}

	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Wait() })
	return &exampleService{t, in, bufio.NewScanner(out), cmd}
}

func (e *exampleService) line() string {
	e.t.Helper()
	if !e.out.Scan() {
		e.t.Fatal("the service has ended")
	}
	return e.out.Text()
}
