package e2e

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// ctrlC is the key that makes a terminal send SIGINT to its foreground process group.
const ctrlC = "\x03"

// adminShell runs shell commands in one directory, with the program on the PATH and an admin's certificate.
type adminShell struct {
	*pageCommands
	variables []string
}

func newAdminShell(t *testing.T, p *brokerProcess) *adminShell {
	s := &adminShell{pageCommands: newPageCommands(t)}
	files := p.ClientFiles("admin")
	s.variables = []string{"PATH=" + s.path("bin") + ":" + os.Getenv("PATH"), "WAXWING_CERT=" + files.Cert,
		"WAXWING_KEY=" + files.Key, "WAXWING_CA=" + files.CA, "WAXWING_SERVER=" + p.process().Ready.Client}
	return s
}

func (s *adminShell) prepare(t *testing.T, script string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), "sh", "-c", script)
	cmd.Dir = s.dir
	cmd.Env = append(append(os.Environ(), s.env()...), s.variables...)
	cmd.WaitDelay = time.Second
	return cmd
}

// expect runs a script, checks its exit code, and returns all that it has printed.
func (s *adminShell) expect(t *testing.T, code int, script string) string {
	t.Helper()
	cmd := s.prepare(t, script)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != code {
		t.Errorf("%s: got %v, want exit code %d:\n%.2000s", script, err, code, out)
	}
	return string(out)
}

// foreground is a process whose controlling terminal is a pseudo-terminal.
type foreground struct {
	t        *testing.T
	cmd      *exec.Cmd
	keyboard *os.File
	ended    chan struct{}

	mu     sync.Mutex
	screen strings.Builder // Guarded by mu.
}

func (s *adminShell) startInTerminal(t *testing.T, command string) *foreground {
	keyboard, terminal := openTerminal(t)
	f := &foreground{t: t, cmd: s.prepare(t, "exec "+command), keyboard: keyboard, ended: make(chan struct{})}
	f.cmd.Stdin, f.cmd.Stdout, f.cmd.Stderr = terminal, terminal, terminal
	f.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	clienttest.Check(t, f.cmd.Start())

	go func() { _, _ = io.Copy(f, keyboard) }() // A terminal ends with an error.
	go func() {
		_ = f.cmd.Wait() // exitCode reports the result.
		close(f.ended)
	}()
	t.Cleanup(func() { <-f.ended })
	return f
}

func (f *foreground) Write(p []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.screen.Write(p)
}

func (f *foreground) shown() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.screen.String()
}

func (f *foreground) press(keys string) {
	clienttest.Check(f.t, clienttest.ErrOf(f.keyboard.WriteString(keys)))
}

func (f *foreground) await(what string, condition func() bool) {
	f.t.Helper()
	poll.Until(f.t, what, 10*time.Millisecond, time.Minute, func() error {
		if condition() {
			return nil
		}
		return fmt.Errorf("the terminal shows %q", f.shown())
	})
}

func (f *foreground) awaitText(text string) {
	f.t.Helper()
	f.await("the text "+text, func() bool { return strings.Contains(f.shown(), text) })
}

// awaitRead waits until the process has a thread that is blocked in reading standard input.
func (f *foreground) awaitRead() {
	f.t.Helper()
	f.await("a read of the terminal", func() bool {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/syscall", f.cmd.Process.Pid))
		for _, thread := range threads {
			call, _ := os.ReadFile(thread) // The thread may have ended.
			if strings.HasPrefix(string(call), fmt.Sprint(syscall.SYS_READ, " 0x0 ")) {
				return true
			}
		}
		return false
	})
}

// exitCode waits for the end of the process. It returns -1 if a signal has killed it.
func (f *foreground) exitCode() int {
	f.t.Helper()
	select {
	case <-f.ended:
	case <-time.After(time.Minute):
		f.t.Fatalf("the command does not end; the terminal shows %q", f.shown())
	}
	return f.cmd.ProcessState.ExitCode()
}

// awaitChild returns the process ID that a command has printed as "child 123 runs".
func (f *foreground) awaitChild() int {
	f.t.Helper()
	f.awaitText(" runs")
	_, rest, _ := strings.Cut(f.shown(), "child ")
	pid, err := strconv.Atoi(strings.Fields(rest)[0])
	clienttest.Check(f.t, err)
	return pid
}

func (f *foreground) awaitEndOf(pid int) {
	f.t.Helper()
	f.await("the end of the command's child", func() bool {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		return err != nil || strings.Contains(string(stat), ") Z ")
	})
}

func TestCtrlCEndsEveryCommandThatWaits(t *testing.T) {
	suite.Need(t, suite.Check)
	p, _ := startWithJobs(t, 1)
	s := newAdminShell(t, p)
	s.expect(t, 0, "waxwing topic create table --compact && waxwing pub table v -k k && waxwing group create table g")

	const readsInput = ""
	for command, ready := range map[string]string{
		"pub jobs":                     readsInput,
		"pub jobs --lines":             readsInput,
		"pub jobs --jsonl --delay 1h":  readsInput,
		"pub jobs --atomic":            readsInput,
		"req jobs":                     readsInput,
		"apply -f -":                   readsInput,
		"policy check -":               readsInput,
		"snapshot verify -":            readsInput,
		"sub -g g --ack manual":        readsInput,
		"topic purge jobs":             "[y/N]",
		"pub jobs x -n 99 --rate 0.01": "publishing",
		"sub jobs --from earliest":     "jobs/0@0",
		"sub table --latest-by-key":    "caught up",
		"sub -g workers --wait 1h":     "jobs/0@0",
		"reply service":                "responding",
	} {
		t.Run(command, func(t *testing.T) {
			t.Parallel()
			f := s.startInTerminal(t, "waxwing "+command)
			if ready == readsInput {
				f.awaitRead()
			}
			f.awaitText(ready)

			f.press(ctrlC)
			if code := f.exitCode(); code != cmdtest.ExitInterrupt {
				t.Errorf("got exit code %d; the terminal shows %q", code, f.shown())
			}
		})
	}

	// Ctrl-C is the regular way to end these.
	for command, ready := range map[string]string{"top": "jobs", "dev --listen 127.0.0.1:0": "me.crt",
		"ui --no-browser --https " + p.process().Ready.HTTPS: "http://"} {
		t.Run(strings.Fields(command)[0], func(t *testing.T) {
			t.Parallel()
			f := s.startInTerminal(t, "waxwing "+command)
			f.awaitText(ready)

			f.press(ctrlC)
			if code := f.exitCode(); code != cmdtest.ExitOK && code != cmdtest.ExitInterrupt {
				t.Errorf("got exit code %d; the terminal shows %q", code, f.shown())
			}
		})
	}
}

func TestCtrlCEndsTheWaitForAResponse(t *testing.T) {
	suite.Need(t, suite.Check)
	p, c := startWithJobs(t, 0)

	asked := make(chan struct{})
	_, err := c.Respond(t.Context(), "mute", client.RespondOptions{},
		func(context.Context, *client.Call) (client.Record, error) {
			close(asked)
			<-t.Context().Done()
			return client.Record{}, nil
		})
	clienttest.Check(t, err)

	f := newAdminShell(t, p).startInTerminal(t, "waxwing req mute x")
	<-asked
	f.press(ctrlC)
	if code := f.exitCode(); code != cmdtest.ExitInterrupt {
		t.Errorf("got exit code %d; the terminal shows %q", code, f.shown())
	}
}

// The server accepts the connection, and never responds.
func TestCtrlCEndsTheWaitForAFrozenBroker(t *testing.T) {
	suite.Need(t, suite.Check)
	p, _ := startWithJobs(t, 0)
	s := newAdminShell(t, p)

	for _, command := range []string{"pub jobs x", "sub jobs", "topic ls", "dlq replay workers", "cluster status",
		"snapshot save backup", "doctor", "handshake", "bench pub", "cert renew", "cert agent --check-interval 1s"} {
		t.Run(command, func(t *testing.T) {
			frozen, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
			clienttest.Check(t, err)
			defer frozen.Close()
			clienttest.Check(t, frozen.SetDeadline(time.Now().Add(time.Minute)))

			f := s.startInTerminal(t, fmt.Sprint("waxwing ", command, " --discovery off -s ", frozen.Addr()))
			conn, err := frozen.Accept()
			if err != nil {
				t.Fatalf("%v; the terminal shows %q", err, f.shown())
			}
			defer conn.Close()

			want := cmdtest.ExitInterrupt
			if strings.HasPrefix(command, "cert agent") { // Ctrl-C is the regular way to end it.
				want = cmdtest.ExitOK
			}

			f.press(ctrlC)
			if code := f.exitCode(); code != want {
				t.Errorf("got exit code %d; the terminal shows %q", code, f.shown())
			}
		})
	}
}

// execCommands start each command that has --exec and --grace, and give it one piece of work. finished reports whether
// that work has succeeded.
var execCommands = map[string]func(t *testing.T, s *adminShell, c *client.Client, name, flags string) (
	f *foreground, finished func() bool){
	"sub": func(t *testing.T, s *adminShell, c *client.Client, name, flags string) (*foreground, func() bool) {
		s.expect(t, 0, "waxwing group create jobs "+name)
		return s.startInTerminal(t, "waxwing sub -g "+name+" "+flags), func() bool {
			info, err := c.Groups().Get(t.Context(), name)
			return err == nil && info.Positions[0].AckFloor == 1
		}
	},
	"reply": func(t *testing.T, s *adminShell, _ *client.Client, name, flags string) (*foreground, func() bool) {
		f := s.startInTerminal(t, "waxwing reply "+name+" "+flags)
		f.awaitText("responding")
		request := s.prepare(t, "exec waxwing req "+name+" x")
		clienttest.Check(t, request.Start())

		finished := sync.OnceValue(func() bool { return request.Wait() == nil })
		t.Cleanup(func() { finished() })
		return f, finished
	},
}

func TestCtrlCLetsACommandFinishWithinTheGracePeriod(t *testing.T) {
	suite.Need(t, suite.Check)
	p, c := startWithJobs(t, 1)
	s := newAdminShell(t, p)

	for name, start := range execCommands {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			job := "echo child $$ runs >&4; until [ -e " + name + " ]; do sleep 0.01; done"
			f, finished := start(t, s, c, name, "--grace 1h --exec '"+job+"' 4>&1")
			f.awaitChild()

			f.press(ctrlC)
			f.awaitText("^C") // The terminal echoes the key after it has sent the signal.
			s.write(name, "")

			if code := f.exitCode(); code != cmdtest.ExitInterrupt || !finished() {
				t.Errorf("exit code %d, finished: %t; the terminal shows %q", code, finished(), f.shown())
			}
		})
	}
}

func TestACommandNeverOutlivesTheProgram(t *testing.T) {
	suite.Need(t, suite.Check)
	p, c := startWithJobs(t, 1)
	s := newAdminShell(t, p)

	const stubborn = `trap "" INT TERM HUP; sleep 200 & echo child $! runs >&4`
	const waiting = " --exec '" + stubborn + "; wait' 4>&1"

	// timeout moves to a process group of its own.
	const timed = `timeout 200 sh -c "trap \"\" TERM; echo child \$\$ runs >&4; exec sleep 200"`
	signal := func(number syscall.Signal) func(*foreground) {
		return func(f *foreground) { clienttest.Check(f.t, f.cmd.Process.Signal(number)) }
	}

	for how, end := range map[string]struct {
		flags string
		do    func(*foreground)
	}{
		"grace":      {"--grace 10ms" + waiting, func(f *foreground) { f.press(ctrlC) }},
		"kill":       {waiting, signal(syscall.SIGKILL)},
		"hangup":     {waiting, signal(syscall.SIGHUP)},
		"background": {"-n 1 --exec '" + stubborn + "' 4>&1", func(*foreground) {}},

		"timeout-grace": {"--grace 10ms --exec '" + timed + "; true' 4>&1", func(f *foreground) { f.press(ctrlC) }},
		"timeout-kill":  {"--exec '" + timed + "; true' 4>&1", signal(syscall.SIGKILL)},
		"twice": {"--grace 1h" + waiting, func(f *foreground) {
			f.press(ctrlC)
			f.awaitText("Ctrl-C again")
			f.press(ctrlC)
		}},
	} {
		for name, start := range execCommands {
			t.Run(name+"-"+how, func(t *testing.T) {
				t.Parallel()
				f, _ := start(t, s, c, name+"-"+how, end.flags)
				child := f.awaitChild()

				end.do(f)
				f.exitCode()
				f.awaitEndOf(child)
			})
		}
	}
}

func TestPubShowsProgressAtATerminal(t *testing.T) {
	suite.Need(t, suite.Check)
	p, _ := startWithJobs(t, 1)
	s := newAdminShell(t, p)
	s.write("lines", strings.Repeat("line\n", 1000))

	s.startInTerminal(t, "waxwing pub jobs --lines -f lines --rate 1").awaitText(" %)")
}

func TestSubShowsProgressWhileItWritesToAFile(t *testing.T) {
	suite.Need(t, suite.Check)
	p, c := startWithJobs(t, 3)
	s := newAdminShell(t, p)

	// Another member holds a record, so the end is not reached.
	other, err := c.OpenConsumer(t.Context(), "workers", client.ConsumeOptions{Window: 1})
	clienttest.Check(t, err)
	defer other.Close()
	clienttest.Check(t, clienttest.ErrOf(other.Next(t.Context())))

	s.startInTerminal(t, "waxwing sub -g workers --stop-at-end >file").awaitText("records read: 2")
}

func TestAnInterruptedPubSaysWhereToResume(t *testing.T) {
	suite.Need(t, suite.Check)
	p, _ := startWithJobs(t, 0)
	s := newAdminShell(t, p)
	s.write("lines", "a\nb\nc\n")

	f := s.startInTerminal(t, "waxwing pub jobs --lines -f lines --rate 0.001 -o json")
	f.awaitText(`"offset":0`)
	f.press(ctrlC)
	if code := f.exitCode(); code != cmdtest.ExitInterrupt {
		t.Errorf("got exit code %d; the terminal shows %q", code, f.shown())
	}
	f.awaitText("1 acknowledged; not sent: line 2 and everything after it")
}

func TestACommandThatIsSlowToStopOffersASecondCtrlC(t *testing.T) {
	suite.Need(t, suite.Check)
	p, _ := startWithJobs(t, 0)
	s := newAdminShell(t, p)
	s.expect(t, 0, "mkfifo policy")

	f := s.startInTerminal(t, "waxwing policy check policy")
	writer, err := os.OpenFile(s.path("policy"), os.O_WRONLY, 0) // It waits for the reader.
	clienttest.Check(t, err)
	defer writer.Close()

	f.press(ctrlC)
	f.awaitText("Ctrl-C again")
	f.press(ctrlC)
	f.exitCode()
}
