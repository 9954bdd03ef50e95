package serve

import (
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"sync"
	"syscall"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// fatalError is the reason why a broker exits.
type fatalError struct {
	code int
	text string // the log line
}

// fatalReason maps an error of the disk, the raft log or the segments to its exit code and log line. An error can match
// several cases, so the specific causes, such as a full disk, come before the general ones.
func fatalReason(err error) fatalError {
	switch {
	case errors.Is(err, format.ErrNewer):
		return fatalError{cli.ExitNewer, "this program is too old for the data: start the node with a newer one"}
	case errors.Is(err, format.ErrPrerelease):
		return fatalError{cli.ExitNewer, "a build before 0.1.0 wrote the data: see docs/runbooks/prerelease-data.md"}
	case errors.Is(err, keyring.ErrNoKey):
		return fatalError{cli.ExitConfig, "an encryption key is missing: add it and start the node again"}
	case durable.IsDiskFull(err):
		return fatalError{cli.ExitFull, "the disk is full: free some space and start the node again"}
	case errors.Is(err, cluster.ErrStalled):
		return fatalError{cli.ExitStalled, "the disk hangs: check the disk before you start the node again"}
	case errors.Is(err, storage.ErrStuck):
		return fatalError{cli.ExitStuck, "a database does not close: check the disk before you start the node again"}
	case errors.Is(err, datadir.ErrDiverged):
		return fatalError{cli.ExitUnreadable,
			"this node's history has diverged from the majority: keep its data directory, and see docs/runbooks/divergence.md"}
	case errors.Is(err, datadir.ErrOutdated):
		return fatalError{cli.ExitUnreadable,
			"the data directory has lost acknowledged data: start the node with an empty directory, and run " +
				"waxwing cluster replace"}
	case errors.Is(err, cluster.ErrCorrupt), errors.Is(err, storage.ErrCorrupt),
		errors.Is(err, cluster.ErrDiskUnreadable) && !durable.IsShortage(err): // a shortage may pass, and is no damage
		return fatalError{cli.ExitUnreadable,
			"the data on the disk is corrupt or unreadable: check the disk; then start the node with an empty directory and " +
				"run waxwing cluster replace, or restore a single node from a backup"}
	case errors.Is(err, storage.ErrFailed):
		return fatalError{cli.ExitStorage, "writing a segment failed: the next start writes it again from the Raft log"}
	}
	return fatalError{cli.ExitRaftLog, "the Raft log cannot be written or applied: the next start reads it again"}
}

// FailStop returns the function that ends the process after a fatal error. After a failed fsync nothing may be
// acknowledged, and a graceful stop could hang on the failed disk. log must not block; see NewLogger.
func FailStop(a *cli.App, log *slog.Logger) func(error) {
	var first sync.Once // later errors may be consequences of the first, so they only wait
	return func(err error) {
		first.Do(func() {
			// Close the sockets first. A process whose disk hangs cannot end, and its peers would keep waiting.
			if a.HangUp != nil {
				a.HangUp()
			}

			r := fatalReason(err)
			log.Error(r.text, "error", err, "exit_code", r.code)
			a.FlushStderr()
			a.Exit(r.code)
		})
	}
}

// stdLogWriter receives the output of Go's standard logger. Badger calls log.Fatal on some errors; then the broker ends
// as after any other fatal error, with a log line and an exit code.
type stdLogWriter struct {
	log  *slog.Logger
	fail func(error)
}

func (w stdLogWriter) Write(b []byte) (int, error) {
	text := strings.TrimSpace(string(b))
	if isFatal() {
		w.fail(fmt.Errorf("%w: %s", storage.ErrFailed, text))
	} else {
		w.log.Warn(text)
	}
	return len(b), nil
}

// isFatal reports whether log.Fatal is on the call stack.
func isFatal() bool {
	var pcs [16]uintptr
	frames := runtime.CallersFrames(pcs[:runtime.Callers(2, pcs[:])])
	for {
		f, more := frames.Next()
		if strings.HasPrefix(f.Function, "log.Fatal") || strings.HasPrefix(f.Function, "log.(*Logger).Fatal") {
			return true
		}
		if !more {
			return false
		}
	}
}

// StartError adds the exit code to an error that prevented the start.
func StartError(err error) error {
	if _, known := errors.AsType[*cli.ExitError](err); err == nil || known {
		return err
	}
	if errors.Is(err, node.ErrOptions) && !durable.IsShortage(err) || errors.Is(err, storage.ErrDiskTooSmall) {
		return &cli.ExitError{Code: cli.ExitUsage, Err: err}
	}
	if errors.Is(err, datadir.ErrRemoved) {
		return &cli.ExitError{Code: cli.ExitRemoved, Err: err}
	}

	switch r := fatalReason(err); {
	// Like every other mistake in the configuration, a missing key is a usage error here. For serve, main turns that into
	// ExitConfig.
	case r.code == cli.ExitConfig:
		return &cli.ExitError{Code: cli.ExitUsage, Err: err}
	case r.code != cli.ExitRaftLog:
		return &cli.ExitError{Code: r.code, Err: err}
	case errors.Is(err, syscall.EIO), errors.Is(err, syscall.EROFS), errors.Is(err, cluster.ErrFailed):
		// ExitRaftLog is the default of fatalReason. At the start, only these errors deserve it.
		return &cli.ExitError{Code: cli.ExitRaftLog, Err: err}
	}

	return err
}
