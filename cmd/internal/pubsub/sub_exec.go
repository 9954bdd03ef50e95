package pubsub

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/recordjson"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

const (
	headerEnvBytes = 32 << 10    // of all headers in a command's environment
	errorTailBytes = 400         // of a command's standard error; a dead letter keeps 512 bytes
	signalDelay    = time.Second // between a signal to the command and the same one to this process
)

// execute runs the command for each record, several at once if the options say so. It returns their number.
func execute(ctx context.Context, a *cli.App, k *client.Consumer, o *SubOptions, quiet *idleTimer) (int, error) {
	ctx, leave := context.WithCancelCause(ctx)
	defer leave(nil)

	shared := *a
	output := new(sync.Mutex)
	shared.Stdout, shared.Stderr = sharedWriter(output, a.Stdout), sharedWriter(output, a.Stderr)
	var commands sync.WaitGroup
	defer commands.Wait()
	var mu sync.Mutex
	running := 0 // Guarded by mu.
	count := func(change int) {
		mu.Lock()
		defer mu.Unlock()
		running += change
		if running == 0 {
			quiet.restart()
		} else {
			quiet.Stop() // a member that works is not idle
		}
	}
	var ackFailed atomic.Bool
	slots := make(chan struct{}, o.concurrency)
	begun := 0
	for ; o.Count == 0 || begun < o.Count; begun++ {
		slots <- struct{}{}
		d, err := k.Next(ctx)
		if ctx.Err() != nil && err != nil || errors.Is(err, client.ErrClosed) {
			break
		} else if err != nil {
			return begun, err
		}
		count(1)
		commands.Go(func() {
			err := run(ctx, &shared, o, d, leave)
			if err != nil {
				shared.Warnf("record %d of %s: %v", d.Offset, d.Topic, err)
				ackFailed.Store(true)
			}

			count(-1)
			<-slots
		})
	}
	commands.Wait()

	// If the group has settled everything, a later delivery has made up for the failure.
	if ackFailed.Load() && !errors.Is(context.Cause(ctx), errSettled) {
		return begun, errNotSettled
	}
	return begun, nil
}

// sharedWriter returns a writer that several commands can use. A file is passed on as it is.
func sharedWriter(mu *sync.Mutex, w io.Writer) io.Writer {
	if f, ok := cli.FileOf(w); ok {
		return f
	}
	return lockedWriter{mu, w}
}

type lockedWriter struct {
	mu   *sync.Mutex
	next io.Writer
}

func (w lockedWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.next.Write(p)
}

// run runs the command for a record. The exit code decides between ack and nack, unless ctx or the lease has ended.
// It returns an error if the command has succeeded and the acknowledgement has not. If standard output has lost its
// reader, it ends ctx with leave.
func run(ctx context.Context, a *cli.App, o *SubOptions, d *client.Delivery, leave context.CancelCauseFunc) error {
	lease, stop := d.KeepAliveContext(context.WithoutCancel(ctx))
	complaint := tailWriter{next: a.Stderr}
	err := runWithGrace(ctx, lease, a, o, d, &complaint)

	// The exit code does not show this: some programs die of SIGPIPE, and others fail with a code of their own.
	if readerHasGone(a.Stdout) {
		leave(cli.ErrOutputClosed)
	}

	if exit, ok := errors.AsType[*exec.ExitError](err); ok && (!exit.Exited() || exit.ExitCode() > 128) {
		tick.Pause(ctx, signalDelay) // systemd and terminals signal all processes, in any order
	}
	stop()
	switch {
	case err == nil:
		err = d.AckSync(context.WithoutCancel(ctx))
		if errors.Is(err, client.ErrStaleDelivery) {
			return errors.New("acknowledged too late; it is delivered again")
		}
		return err
	case errors.Is(context.Cause(lease), client.ErrLeaseLost):
		a.Infof("record %d of %s: stopped, because %v", d.Offset, d.Topic, client.ErrLeaseLost)
		d.Release()
	case ctx.Err() != nil:
		a.Infof("record %d of %s: returned to the group; this delivery does not count", d.Offset, d.Topic)
		d.Release()
	default:
		a.Infof("record %d of %s: %s: %v", d.Offset, d.Topic, o.exec, err)
		d.NackWith(client.NackOptions{Reason: strings.TrimSuffix(fmt.Sprintf("%v: %s", err, bytes.TrimSpace(complaint.tail)),
			": ")})
	}
	return nil
}

// readerHasGone reports whether out is a pipe or a socket whose other end is closed.
func readerHasGone(out io.Writer) bool {
	f, ok := cli.FileOf(out)
	if !ok {
		return false
	}

	info, err := f.Stat()
	if err != nil || info.Mode()&(os.ModeNamedPipe|os.ModeSocket) == 0 {
		return false
	}

	poll := []unix.PollFd{{Fd: int32(f.Fd()), Events: unix.POLLOUT}}
	_, err = unix.Poll(poll, 0)
	return err == nil && poll[0].Revents&(unix.POLLERR|unix.POLLHUP) != 0
}

// runWithGrace runs the command. Once ctx has ended and the grace period is over, or once lease has ended, the
// command gets SIGTERM, and SIGKILL after pipeDelay.
func runWithGrace(ctx, lease context.Context, a *cli.App, o *SubOptions, d *client.Delivery, stderr io.Writer) error {
	working, interrupt := context.WithCancel(lease)
	defer interrupt()
	defer context.AfterFunc(ctx, func() { tick.Pause(working, o.grace); interrupt() })()

	c := exec.CommandContext(working, "sh", "-c", o.exec)
	c.Stdin, c.Stdout, c.Stderr, c.Env, c.WaitDelay = bytes.NewReader(d.Body), a.Stdout, stderr, recordEnv(d), pipeDelay

	// A process group lets signals reach the command's children, but would keep them from using the terminal.
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: !cli.IsTerminal(a.Stdin) && !cli.IsTerminal(a.Stderr)}
	c.Cancel = func() error { return c.Process.Signal(syscall.SIGTERM) }
	if c.SysProcAttr.Setpgid {
		c.Cancel = func() error { return syscall.Kill(-c.Process.Pid, syscall.SIGTERM) }
	}

	err := c.Run()
	if c.SysProcAttr.Setpgid && c.Process != nil && working.Err() != nil {
		_ = syscall.Kill(-c.Process.Pid, syscall.SIGKILL) // fails if no child is left
	}
	if errors.Is(err, exec.ErrWaitDelay) { // it has succeeded, and left a process in the background
		return nil
	}
	return err
}

// tailWriter passes everything on, and keeps the end of it.
type tailWriter struct {
	next io.Writer
	tail []byte
}

func (w *tailWriter) Write(p []byte) (int, error) {
	w.tail = append(w.tail, p...)
	w.tail = slices.Delete(w.tail, 0, max(len(w.tail)-errorTailBytes, 0))
	_, _ = w.next.Write(p) // a lost log is no fault of the record
	return len(p), nil
}

// recordEnv returns the environment of the command.
func recordEnv(d *client.Delivery) []string {
	env := append(os.Environ(), "WAXWING_TOPIC="+d.Topic, "WAXWING_PARTITION="+strconv.FormatUint(uint64(d.Partition),
		10), "WAXWING_OFFSET="+strconv.FormatInt(d.Offset, 10),
		"WAXWING_ATTEMPT="+strconv.FormatUint(d.Attempt, 10), "WAXWING_PUBLISHER="+d.Publisher)
	env = append(env, "WAXWING_TOMBSTONE="+strconv.FormatBool(d.Body == nil))
	if !d.EventTime.IsZero() {
		env = append(env, fmt.Sprint("WAXWING_EVENT_TIME=", recordjson.FormatEventTime(d.EventTime)))
	}
	return append(env, headerEnv(d.Headers)...)
}

// headerEnv converts headers into environment variables. The variable is WAXWING_HEADER_ and the header's name in
// capitals, with _ for everything but ASCII letters and digits. If two headers map to the same variable, the first one
// wins. It omits values that are nil or contain a NUL byte, and headers that do not fit into headerEnvBytes.
func headerEnv(headers []client.Header) (env []string) {
	seen := map[string]bool{}
	left := headerEnvBytes
	for _, h := range headers {
		name := "WAXWING_HEADER_" + strings.Map(func(r rune) rune {
			switch {
			case r >= 'a' && r <= 'z':
				return r - 'a' + 'A'
			case r >= 'A' && r <= 'Z', r >= '0' && r <= '9':
				return r
			}
			return '_'
		}, h.Name)

		size := len(name) + len(h.Value) + 2
		if seen[name] || size > left || h.Value == nil || bytes.ContainsRune(h.Value, 0) {
			continue
		}

		seen[name], left = true, left-size
		env = append(env, name+"="+string(h.Value))
	}

	return env
}
