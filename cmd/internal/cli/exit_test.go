package cli_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/protocol"
)

// TestExitCodes checks the exit code of each error, plain and wrapped. The scripts get most of the codes from real
// brokers.
func TestExitCodes(t *testing.T) {
	rejected := func(c protocol.Code) error { return &client.RejectedError{Op: "publish", Resource: "t", Code: c} }
	refused := func(c protocol.Code) error { return &client.RefusedError{Server: "s", Code: c} }
	for want, list := range map[int][]error{
		cli.ExitOK: {nil},
		cli.ExitFailure: {errors.New("x"), rejected(protocol.CodeTooLarge), rejected(protocol.CodeConflict),
			rejected(protocol.CodeLockout), rejected(protocol.CodeInternal)},
		cli.ExitUsage:    {cli.UsageError("x"), client.ErrOptions},
		cli.ExitNotFound: {rejected(protocol.CodeNotFound)},
		cli.ExitDenied: {&client.DeniedError{Op: "publish"}, rejected(protocol.CodeDenied),
			refused(protocol.CodeRevoked), refused(protocol.CodeIdentity), refused(protocol.CodeDenied)},
		cli.ExitConnect: {&client.TLSError{What: "x"}, &client.ConnectError{Server: "s", Err: io.EOF},
			&client.ConnectError{Server: "s", Err: context.DeadlineExceeded}, refused(protocol.CodeLimit),
			refused(protocol.CodeUnsupported)},
		cli.ExitTimeout: {client.ErrTimeout, context.DeadlineExceeded, rejected(protocol.CodeTimeout),
			rejected(protocol.CodeNotCaughtUp), &client.UnknownOutcomeError{Op: "publish", Err: client.ErrTimeout}},
		cli.ExitNoQuorum: {client.ErrNoQuorum, rejected(protocol.CodeNoQuorum), rejected(protocol.CodeNotLeader),
			refused(protocol.CodeNoQuorum), &client.UnknownOutcomeError{Op: "publish", Err: client.ErrNoQuorum}},
		cli.ExitStorage: {&cli.ExitError{Code: cli.ExitStorage, Err: nil}},
	} {
		for _, err := range list {
			if got := cli.ExitCode(t.Context(), err); got != want {
				t.Errorf("%v: exit code %d, want %d", err, got, want)
			}
			if err == nil {
				continue
			}
			if got := cli.ExitCode(t.Context(), fmt.Errorf("do: %w", err)); got != want {
				t.Errorf("wrapped %v: exit code %d, want %d", err, got, want)
			}
		}
	}

	stopped, stop := context.WithCancel(t.Context())
	stop()
	if got := cli.ExitCode(stopped, context.Canceled); got != cli.ExitInterrupt {
		t.Errorf("interrupted: exit code %d", got)
	}
}
