package pubsub

import (
	"bytes"
	"context"
	"encoding/json"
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
	"time"

	"golang.org/x/sys/unix"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/shell"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol/recordjson"
)

const (
	// headerEnvBytes limits the total size of the headers in a command's environment.
	headerEnvBytes = 32 << 10

	// errorTailBytes is how much of the end of a command's standard error goes into the reason of a nack. A dead letter
	// keeps 512 bytes of the reason.
	errorTailBytes = 460

	// signalDelay is how long to wait for a signal to this process after a command has died of one.
	signalDelay = time.Second
)

// execute runs the command of --exec for each record, up to --concurrency at once. It waits for all commands, and
// returns how many it has started. The end of taking only keeps it from starting more.
func execute(ctx, taking context.Context, a *cli.App, consumer *client.Consumer, o *SubOptions,
	idle *idleTimer) (int, error) {
	ctx, stopCommands := context.WithCancel(ctx)
	defer stopCommands()
	taking, stopTaking := context.WithCancel(taking)
	defer stopTaking()

	leave := func() {
		stopTaking()
		stopCommands()
	}

	// The commands run at the same time, so they get a copy of a whose outputs can be shared.
	shared := *a
	output := new(sync.Mutex)
	shared.Stdout, shared.Stderr = sharedWriter(output, a.Stdout), sharedWriter(output, a.Stderr)

	var commands sync.WaitGroup
	defer commands.Wait()

	// The timer of --wait runs only while no command does: a member that works is not idle.
	var mu sync.Mutex
	running := 0 // Guarded by mu.
	addRunning := func(change int) {
		mu.Lock()
		defer mu.Unlock()
		running += change
		if running == 0 {
			idle.restart()
		} else {
			idle.Stop()
		}
	}

	var ackFailed atomic.Bool
	slots := make(chan struct{}, o.concurrency)
	started := 0
	for ; o.Count == 0 || started < o.Count; started++ {
		// Take a slot first, so that no record is taken before a command can start on it.
		slots <- struct{}{}
		d, err := consumer.Next(taking)
		stopped := taking.Err() != nil && err != nil
		if stopped || errors.Is(err, client.ErrClosed) {
			break
		}
		if err != nil {
			return started, err
		}

		addRunning(1)
		commands.Go(func() {
			err := runAndSettle(ctx, &shared, o, d, leave)
			if err != nil {
				shared.Warnf("record %d of %s: %v", d.Offset, d.Topic, err)
				ackFailed.Store(true)
			}

			addRunning(-1)
			<-slots
		})
	}
	commands.Wait()

	// errSettled ends taking when --stop-at-end finds that the group has settled everything. A later delivery has then
	// made up for the failure.
	if ackFailed.Load() && !errors.Is(context.Cause(taking), errSettled) {
		return started, errNotSettled
	}
	return started, nil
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

// runAndSettle runs the command for a record. It acknowledges the record if the command succeeds. Otherwise it nacks
// the record, or only releases it if ctx or the lease has ended, because then the record is not at fault.
//
// It returns an error only if the acknowledgement fails or the lease is lost. If standard output has lost its reader,
// it ends ctx with leave.
func runAndSettle(ctx context.Context, a *cli.App, o *SubOptions, d *client.Delivery, leave func()) error {
	stdin, err := o.execInput(d)
	if err != nil {
		d.Release()
		return err
	}

	// The lease must outlive ctx, because the command may go on for the grace period.
	lease, stopKeepAlive := d.KeepAliveContext(context.WithoutCancel(ctx))
	stderr := tailWriter{next: a.Stderr}
	command := shell.Command{Line: o.exec, Env: recordEnv(d), Stdin: stdin, Stdout: a.Stdout, Stderr: &stderr}
	err = runWithGrace(ctx, lease, a, o.grace, &command)

	// The exit code does not reveal a closed output: some programs die of SIGPIPE, and others exit with a code of their
	// own.
	if readerHasGone(a.Stdout) {
		leave()
	}

	// The command has died of a signal, which a shell reports as a code above 128. systemd signals all processes, in any
	// order, so this one may be next. Wait briefly, or a shutdown would count as a failed delivery.
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && (!exit.Exited() || exit.ExitCode() > 128) {
		tick.Pause(ctx, signalDelay)
	}

	stopKeepAlive()
	switch {
	case err == nil:
		// The work is done, so acknowledge it even during a shutdown.
		err = d.AckSync(context.WithoutCancel(ctx))
		if errors.Is(err, client.ErrStaleDelivery) {
			return errors.New("acknowledged too late; it is delivered again, so the command may run twice for it. Either " +
				"the group was reset, or a stall or a lost connection kept this process from extending the record's lease; " +
				"to outlast stalls, raise --ack-wait with 'waxwing group alter'")
		}
		return err
	case errors.Is(context.Cause(lease), client.ErrLeaseLost):
		d.Release()
		return fmt.Errorf("stopped, because %w; unless the group was reset, check for a lost connection or a stalled "+
			"process", client.ErrLeaseLost)
	case ctx.Err() != nil:
		a.Infof("record %d of %s: returned to the group; this delivery does not count", d.Offset, d.Topic)
		d.Release()
	default:
		a.Infof("record %d of %s: %s: %v", d.Offset, d.Topic, o.exec, err)
		reason := strings.TrimSuffix(fmt.Sprintf("%v: %s", err, bytes.TrimSpace(stderr.tail)), ": ")
		d.NackWith(client.NackOptions{Reason: reason})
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

// execInput returns the standard input of the command, as --exec-input says.
func (o *SubOptions) execInput(d *client.Delivery) (io.Reader, error) {
	if o.execFormat != "jsonl" {
		return bytes.NewReader(d.Body), nil
	}

	var line bytes.Buffer
	encoder := json.NewEncoder(&line)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(MessageJSON(&d.Message))
	return &line, err
}

// tailWriter passes everything on, and keeps the end of it.
type tailWriter struct {
	next io.Writer
	tail []byte
}

func (w *tailWriter) Write(p []byte) (int, error) {
	w.tail = append(w.tail, p...)
	w.tail = slices.Delete(w.tail, 0, max(len(w.tail)-errorTailBytes, 0))
	_, _ = w.next.Write(p) // a log that cannot be written must not make the record fail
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

		size := len(name) + len(h.Value) + 2 // with "=" and the final NUL
		if seen[name] || size > left || h.Value == nil || bytes.ContainsRune(h.Value, 0) {
			continue
		}

		seen[name], left = true, left-size
		env = append(env, name+"="+string(h.Value))
	}

	return env
}
