package root

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/serve"
	"github.com/waxwing-mq/waxwing/internal/secret"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// slowStop is how long a command may take to stop before a terminal is told how to end it. Some calls cannot be
// interrupted, such as the read of a named pipe.
const slowStop = 2 * time.Second

// Main runs the command line of this process, and returns its exit code. linkedVersion is the version that the linker
// has set, if any. A broker calls exit when it must end at once.
func Main(linkedVersion string, exit func(code int)) int {
	caught, stop := signals()
	ctx, cancel := context.WithCancelCause(context.Background())
	context.AfterFunc(caught, func() {
		// This restores the default handling, so a second signal kills the process. It comes first, because commands
		// offer that second Ctrl-C as soon as ctx ends.
		stop()
		cancel(context.Cause(caught))

		if cli.IsTerminal(os.Stderr) {
			tick.Pause(context.Background(), slowStop)
			fmt.Fprintln(os.Stderr, "waxwing: still stopping; press Ctrl-C again to end at once")
		}
	})

	a := &cli.App{Version: programVersion(linkedVersion), Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr,
		Env: os.Getenv, Environ: os.Environ(), HangUp: serve.CloseSockets, Exit: exit}
	return Run(ctx, a, os.Args[1:])
}

// signals returns a context that ends with the first signal to stop.
func signals() (context.Context, context.CancelFunc) {
	// Catch SIGPIPE, so that the program shuts down cleanly when its output loses its reader, and gives back the records
	// that nobody saw. signal.Ignore would not do, because the commands that it runs would inherit that.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	return signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
}

// Run runs one command line and returns its exit code.
func Run(ctx context.Context, a *cli.App, args []string) int {
	a.Args = args
	a.Interrupted = ctx.Done()
	a.WatchOutput()

	c := NewCommand(a)
	c.SetArgs(args)
	c.SetIn(a.Stdin)
	c.SetOut(a.Stdout)
	c.SetErr(a.Stderr)

	c, err := c.ExecuteContextC(ctx)
	code := a.Report(ctx, withoutSecrets(err, args, a.Env))
	a.FlushStderr()

	// A Go panic also exits with code 2. A service manager should restart a broker after a crash, but not after a mistake
	// in its configuration, so that gets a code of its own.
	if code == cli.ExitUsage && c.CommandPath() == "waxwing serve" {
		return cli.ExitConfig
	}
	return code
}

// withoutSecrets replaces an error that repeats a key or a token. Any error may do that, even one of the flag parser.
func withoutSecrets(err error, args []string, env func(string) string) error {
	if err == nil {
		return nil
	}

	for i, arg := range args {
		if secret.Shows(err.Error(), arg) {
			return cli.UsageError("argument %d: %w", i+1, secret.ErrMisplaced)
		}
	}
	for _, name := range []string{"WAXWING_CONTEXT", "WAXWING_CONFIG_DIR"} {
		if secret.Shows(err.Error(), env(name)) {
			return cli.UsageError("environment %s: %w", name, secret.ErrMisplaced)
		}
	}
	return err
}
