package shell

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

const (
	// killDelay is the time between SIGTERM and SIGKILL. It also limits the wait for background processes that keep the
	// command's output open.
	killDelay = time.Second

	// backgroundPoll is the interval at which a finished command is checked for remaining background processes.
	backgroundPoll = time.Second
)

// Command is a command line for sh. Its streams and environment are as in exec.Cmd.
type Command struct {
	Line           string
	Env            []string
	Stdin          io.Reader
	Stdout, Stderr io.Writer

	// StartsServices lets the background processes of a finished command outlive this program.
	StartsServices bool
}

// Run runs the command and waits for it. When ctx ends, the command and its children get SIGTERM, and SIGKILL at most
// a second later. A command that fails returns an *exec.ExitError.
func (c *Command) Run(ctx context.Context) error {
	w, err := startWatchdog()
	if err != nil {
		return err
	}

	sh := exec.CommandContext(ctx, "sh", "-c", announceSession+c.Line)
	sh.Env = c.Env
	sh.Stdin, sh.Stdout, sh.Stderr = c.Stdin, c.Stdout, c.Stderr
	sh.ExtraFiles = []*os.File{w.pipe}
	sh.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	sh.Cancel = func() error { return signalSession(sh.Process.Pid, syscall.SIGTERM) }
	sh.WaitDelay = killDelay

	err = sh.Run()
	switch {
	case sh.Process == nil:
		w.dismiss()
	case ctx.Err() != nil:
		_ = signalSession(sh.Process.Pid, syscall.SIGKILL) // It fails if no child is left.
		w.dismiss()
	case c.StartsServices || !sessionExists(sh.Process.Pid):
		w.dismiss()
	default:
		go dismissAfterSession(w, sh.Process.Pid)
	}

	if errors.Is(err, exec.ErrWaitDelay) { // The command has succeeded, but left a process in the background.
		return nil
	}
	return err
}

// dismissAfterSession keeps the watchdog until the background processes have ended. It must not stay longer, because
// the system may then reuse the session's ID.
func dismissAfterSession(w *watchdog, session int) {
	for sessionExists(session) {
		tick.Pause(context.Background(), backgroundPoll)
	}
	w.dismiss()
}
