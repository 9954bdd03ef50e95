package launch

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

// Options say which process to start.
type Options struct {
	Binary string   // program; "" = the running executable
	Args   []string // arguments after the program's name
	Under  []string // a command that runs the program, such as strace with its flags
	Env    []string // added to the caller's environment
	Dir    string   // working directory; "" = the caller's
	Stdout io.Writer
	Stderr io.Writer // may be nil; the last part is always kept, for Log and for the error of a failed start

	// OwnGroup puts the child into its own process group, so that ^C in the terminal does not reach it. The caller must
	// stop it.
	OwnGroup bool
}

// Process is a running child. Any goroutine may call its methods.
type Process struct {
	Ready Ready // as the child announced it

	cmd   *exec.Cmd
	ready chan []byte   // the announcement, or nothing if the child ends without one
	done  chan struct{} // closed when the child has ended
	err   error         // valid once done is closed
	tail  *tail
}

// Start starts a child and waits until it announces that it serves. If the child or ctx ends first, Start kills the
// child and fails.
func Start(ctx context.Context, o Options) (*Process, error) {
	p, err := Spawn(o)
	if err != nil {
		return nil, err
	}
	if err := p.AwaitReady(ctx); err != nil {
		p.Kill()
		return nil, err
	}
	return p, nil
}

// Spawn starts a child without waiting. Ready is empty until AwaitReady returns.
func Spawn(o Options) (*Process, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("start broker: %w", err)
	}

	p, err := spawn(o, w)
	w.Close() // the child has its own copy; with this one open, the read below would never end
	if err != nil {
		return nil, errors.Join(err, r.Close())
	}

	go func() {
		defer r.Close()
		text, _ := bufio.NewReader(r).ReadBytes('\n') // the pipe closes when the child ends
		p.ready <- text
	}()
	return p, nil
}

// spawn starts the process. The child inherits the pipe ready as descriptor 3, the first after standard error.
func spawn(o Options, ready *os.File) (*Process, error) {
	binary := o.Binary
	if binary == "" {
		self, err := os.Executable()
		if err != nil {
			return nil, fmt.Errorf("start broker: %w", err)
		}
		binary = self
	}

	line := slices.Concat(o.Under, []string{binary}, o.Args)
	p := &Process{cmd: exec.Command(line[0], line[1:]...), ready: make(chan []byte, 1), done: make(chan struct{}),
		tail: &tail{also: o.Stderr, written: make(chan struct{}, 1)}}
	p.cmd.Env = append(append(os.Environ(), o.Env...), ReadyFD+"=3")
	p.cmd.Dir = o.Dir
	p.cmd.Stdout = o.Stdout
	p.cmd.Stderr = p.tail
	p.cmd.ExtraFiles = []*os.File{ready}
	p.cmd.SysProcAttr = attributes(o.OwnGroup)
	if err := p.cmd.Start(); err != nil {
		return nil, fmt.Errorf("start broker %s: %w", binary, err)
	}

	// exec.Cmd.Wait may be called only once, so everybody else waits for done.
	go func() {
		p.err = p.cmd.Wait()
		close(p.done)
	}()
	return p, nil
}

// AwaitReady waits until a spawned child announces that it serves, ends, or ctx ends. Call it once.
func (p *Process) AwaitReady(ctx context.Context) error {
	err := p.awaitReady(ctx)
	if err != nil {
		return fmt.Errorf("start broker: %w%s", err, p.tail.quote())
	}
	return nil
}

func (p *Process) awaitReady(ctx context.Context) error {
	select {
	case text := <-p.ready:
		if len(text) == 0 {
			return fmt.Errorf("it ended before it was ready: %w", p.WhyEnded())
		}
		return json.Unmarshal(text, &p.Ready)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// PID is the process id of the child.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Done is closed when the child has ended.
func (p *Process) Done() <-chan struct{} { return p.done }

// Wait waits for the end of the child and returns the same error as exec.Cmd.Wait.
func (p *Process) Wait() error {
	<-p.done
	return p.err
}

// WhyEnded is Wait for a child that should not end: it returns an error even for a clean exit.
func (p *Process) WhyEnded() error { return cmp.Or(p.Wait(), errors.New("exit status 0")) }

// Kill ends the child with SIGKILL, as kill -9 does, and waits for its end.
func (p *Process) Kill() {
	_ = p.cmd.Process.Kill()
	<-p.done
}

// Signal sends a signal.
func (p *Process) Signal(s os.Signal) error { return p.cmd.Process.Signal(s) }

// Stop sends SIGTERM and waits. If ctx ends first, it kills the child.
func (p *Process) Stop(ctx context.Context) error {
	_ = p.cmd.Process.Signal(syscall.SIGTERM)
	select {
	case <-p.done:
		return p.err
	case <-ctx.Done():
		p.Kill()
		return fmt.Errorf("stop broker: killed: %w", context.Cause(ctx))
	}
}

// Log returns the last part of the child's standard error.
func (p *Process) Log() string { return p.tail.String() }

// AwaitLog returns Log once it contains a text, or the child has ended. The log comes through a pipe of its own, so it
// can be behind Ready. Only one goroutine at a time may wait.
func (p *Process) AwaitLog(text string) string {
	for !strings.Contains(p.Log(), text) {
		select {
		case <-p.tail.written:
		case <-p.done:
			return p.Log()
		}
	}
	return p.Log()
}

// tailBytes is how much of a child's standard error is kept.
const tailBytes = 64 << 10

// tail is a writer that keeps the last tailBytes.
type tail struct {
	also    io.Writer
	written chan struct{} // gets a signal after each write
	mu      sync.Mutex
	data    []byte // Guarded by mu.
}

func (t *tail) Write(b []byte) (int, error) {
	t.mu.Lock()
	t.data = append(t.data, b...)
	if over := len(t.data) - tailBytes; over > 0 {
		t.data = append(t.data[:0], t.data[over:]...)
	}
	t.mu.Unlock()

	tick.Wake(t.written)
	if t.also != nil {
		return t.also.Write(b)
	}
	return len(b), nil
}

func (t *tail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return string(t.data)
}

// quote formats the log for an error text.
func (t *tail) quote() string {
	if s := t.String(); s != "" {
		return "; its log ends:\n" + s
	}
	return ""
}
