package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Exit codes. Scripts depend on them; docs/reference/cli.md describes them.
const (
	ExitOK         = 0
	ExitFailure    = 1
	ExitUsage      = 2 // usage or configuration
	ExitNotFound   = 3
	ExitDenied     = 4
	ExitConnect    = 5 // connection or TLS
	ExitTimeout    = 6 // timeout, or nothing received
	ExitNoQuorum   = 7
	ExitRaftLog    = 70 // the broker ended itself: writing or syncing the raft log failed
	ExitStorage    = 71 // the broker ended itself: writing or syncing a segment failed
	ExitStalled    = 72 // the broker ended itself: a write to the raft log took over 10 s
	ExitStuck      = 73 // the broker ended itself: a database did not close within 30 s
	ExitUnreadable = 74 // the broker ended itself or did not start: its data is damaged or unreadable
	ExitFull       = 75 // the broker ended itself or did not start: the disk is full
	ExitRemoved    = 76 // the broker ended itself or did not start: its node was removed from the cluster
	ExitNewer      = 77 // the data or the cluster is newer than this program, or older than 0.1.0
	ExitConfig     = 78 // serve did not start: its configuration is wrong (not 2, which a Go panic also returns)
	ExitInterrupt  = 130
)

// ExitError is an error with its exit code.
type ExitError struct {
	Code int
	Err  error // nil if the command has already printed the reason
}

func (e *ExitError) Error() string {
	if e.Err == nil {
		return fmt.Sprintf("exit code %d", e.Code)
	}
	return e.Err.Error()
}

func (e *ExitError) Unwrap() error { return e.Err }

// UnfinishedError is an error of a command that has done a part of its work. Its exit code is that of Err.
type UnfinishedError struct {
	Err     error
	Summary string // what is done and what is not; Report prints it after Err, also after an interrupt
}

func (e *UnfinishedError) Error() string { return e.Err.Error() }

func (e *UnfinishedError) Unwrap() error { return e.Err }

// Report prints an error and returns the exit code.
func (a *App) Report(ctx context.Context, err error) int {
	err = a.withOutputError(err)
	code := ExitCode(ctx, err)
	if unfinished, ok := errors.AsType[*UnfinishedError](err); ok {
		defer a.Warnf("waxwing: %s", unfinished.Summary)
	}

	if exit, ok := errors.AsType[*ExitError](err); err == nil || ok && exit.Err == nil {
		return code
	}
	if code == ExitInterrupt {
		fmt.Fprintln(a.Stderr, "waxwing: interrupted")
		return code
	}
	a.Warnf("waxwing: %v", err)
	return code
}

// ExitCode maps an error to its exit code. It is the only place that does.
func ExitCode(ctx context.Context, err error) int {
	var (
		known   *ExitError
		refused *client.RefusedError
		tls     *client.TLSError
		connect *client.ConnectError
	)

	// The first match wins. After a signal, an error without a code of its own counts as a result of the interrupt.
	// Timeouts come last, because they often carry the more telling reason, such as no quorum or no connection.
	switch {
	case err == nil:
		return ExitOK
	case errors.Is(err, errInterrupted):
		return ExitInterrupt
	case errors.As(err, &known):
		return known.Code
	case ctx.Err() != nil:
		return ExitInterrupt
	case format.IsIncompatible(err):
		return ExitNewer
	case errors.Is(err, client.ErrOptions):
		return ExitUsage
	case errors.As(err, &refused):
		return refusedCode(refused)
	case errors.Is(err, client.ErrDenied):
		return ExitDenied
	case errors.Is(err, client.ErrNotFound), errors.Is(err, client.ErrNoResponders):
		return ExitNotFound
	case errors.Is(err, client.ErrNoQuorum):
		return ExitNoQuorum
	case errors.As(err, &tls), errors.As(err, &connect):
		return ExitConnect
	case errors.Is(err, client.ErrTimeout), errors.Is(err, context.DeadlineExceeded):
		return ExitTimeout
	}

	return ExitFailure
}

// refusedCode distinguishes callers without rights from other refusals.
func refusedCode(e *client.RefusedError) int {
	switch e.Code {
	case protocol.CodeNoQuorum:
		return ExitNoQuorum
	case protocol.CodeRevoked, protocol.CodeDenied, protocol.CodeIdentity:
		return ExitDenied
	}
	return ExitConnect
}
