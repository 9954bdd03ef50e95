package clients

import (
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
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
)

// Options are the settings of a program.
type Options struct {
	Servers []string
	Files   launch.Files
	Timeout time.Duration // of calls; 0 = the library's default
	Log     io.Writer     // gets its standard error

	DisableDiscovery bool

	// Command, if set, prepares the process and its environment, for example on another machine.
	Command func(words []string) *exec.Cmd
}

// Environment returns the variables that name servers and certificate.
func (o *Options) Environment() []string {
	discovery := "on"
	if o.DisableDiscovery {
		discovery = "off"
	}

	return append(os.Environ(), "WAXWING_CONFIG_DIR="+o.Files.CA+".none", "WAXWING_CERT="+o.Files.Cert,
		"WAXWING_KEY="+o.Files.Key, "WAXWING_CA="+o.Files.CA, "WAXWING_SERVER="+strings.Join(o.Servers, ","),
		"WAXWING_DISCOVERY="+discovery)
}

// Program is a process with one client. Any goroutine may use it.
type Program struct {
	Language
	cmd  *exec.Cmd
	done chan struct{} // closed when the process has ended
	err  error         // valid once done is closed

	writing sync.Mutex
	input   io.WriteCloser // Guarded by writing.

	mu     sync.Mutex
	lastID int64           // Guarded by mu.
	open   map[int64]*Call // Guarded by mu.
}

// Start starts the program. Its first command must be Connect, until that has succeeded.
func (l Language) Start(o Options) (*Program, error) {
	args := slices.Clone(l.command[1:])
	if o.Timeout > 0 {
		args = append(args, fmt.Sprint(o.Timeout.Milliseconds()))
	}

	p := &Program{Language: l, cmd: exec.Command(l.command[0], args...), done: make(chan struct{}),
		open: map[int64]*Call{}}
	p.cmd.Env = o.Environment()
	if o.Command != nil {
		p.cmd = o.Command(append([]string{p.cmd.Path}, args...))
	}

	p.cmd.Stderr = o.Log
	input, inputErr := p.cmd.StdinPipe()
	output, outputErr := p.cmd.StdoutPipe()
	err := cmp.Or(inputErr, outputErr)
	if err == nil {
		err = p.cmd.Start()
	}

	if err != nil {
		return nil, fmt.Errorf("start the %s program: %w", l.Name, err)
	}

	p.input = input
	go p.readLoop(output)
	return p, nil
}

func (p *Program) readLoop(output io.Reader) {
	defer close(p.done)
	for lines := json.NewDecoder(output); ; {
		var r Result
		if err := lines.Decode(&r); errors.Is(err, io.EOF) {
			p.err = p.cmd.Wait()
			return
		} else if err != nil {
			p.err = errors.Join(err, p.cmd.Process.Kill(), p.cmd.Wait())
			return
		}

		p.mu.Lock()
		call := p.open[r.ID]
		if r.Outcome != "" {
			delete(p.open, r.ID)
		}
		p.mu.Unlock()

		switch {
		case call == nil: // a handler that was called after its worker had ended is never answered
		case r.Outcome == "":
			call.onMessage(r)
		default:
			call.result <- r
		}
	}
}

func (p *Program) write(c Command) {
	p.writing.Lock()
	defer p.writing.Unlock()
	_ = json.NewEncoder(p.input).Encode(c) // Wait reports a program that has ended
}

// Call is a command that was sent.
type Call struct {
	program   *Program
	id        int64
	onMessage func(Result)
	result    chan Result
}

// Begin sends a command that has no messages.
func (p *Program) Begin(c Command) *Call { return p.begin(c, nil) }

func (p *Program) begin(c Command, onMessage func(Result)) *Call {
	p.mu.Lock()
	p.lastID++
	c.ID = p.lastID
	call := &Call{program: p, id: c.ID, onMessage: onMessage, result: make(chan Result, 1)}
	p.open[c.ID] = call
	p.mu.Unlock()
	p.write(c)
	return call
}

// Wait returns the result, once. If ctx or the program ends first, the outcome is Unknown.
func (c *Call) Wait(ctx context.Context) Result {
	select {
	case r := <-c.result:
		return r
	case <-ctx.Done():
		return Result{Outcome: Unknown, Error: "no result: " + ctx.Err().Error()}
	case <-c.program.done:
		if len(c.result) > 0 {
			return <-c.result
		}
		return Result{Outcome: Unknown, Error: fmt.Sprintf("the %s program has ended: %v", c.program.Name, c.program.err)}
	}
}

// Stop asks a subscription or a worker to stop gracefully.
func (c *Call) Stop() { c.program.write(Command{ID: c.id, Op: Stop}) }

// Subscribe calls each for the records of a pattern, in order. It must not block.
func (p *Program) Subscribe(pattern string, each func(Result)) *Call {
	return p.begin(Command{Op: Subscribe, Name: pattern}, each)
}

// Handler runs in a goroutine for each handler of a program, and returns how that is to end.
type Handler func(Result) Command

// Consume starts a worker of a group.
func (p *Program) Consume(group string, concurrency int, handle Handler) *Call {
	return p.Work(Command{Op: Consume, Name: group, Concurrency: concurrency}, handle)
}

// Respond starts a responder.
func (p *Program) Respond(pattern string, handle Handler) *Call {
	return p.Work(Command{Op: Respond, Name: pattern}, handle)
}

// Work starts a worker or a responder with the settings of a command.
func (p *Program) Work(c Command, handle Handler) *Call {
	return p.begin(c, func(r Result) {
		go func() {
			end := handle(r)
			end.ID = r.Handler
			p.write(end)
		}()
	})
}

// Signal sends a signal.
func (p *Program) Signal(s os.Signal) error { return p.cmd.Process.Signal(s) }

// Kill is kill -9.
func (p *Program) Kill() {
	_ = p.cmd.Process.Kill() // it may have ended
	<-p.done
}

// Close lets the program close its client, and returns how it has exited. When ctx ends, it is killed.
func (p *Program) Close(ctx context.Context) error {
	defer context.AfterFunc(ctx, p.Kill)()
	p.writing.Lock()
	_ = p.input.Close() // it may have ended
	p.writing.Unlock()
	<-p.done
	return p.err
}
