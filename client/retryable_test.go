package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
)

func TestRetryable(t *testing.T) {
	rejected := func(c protocol.Code) error { return client.Translate("publish", "t", "me", &protocol.Error{Code: c}) }
	unreachable := &client.ConnectError{Err: io.EOF}
	for want, list := range map[bool][]error{
		true: {rejected(protocol.CodeOverloaded), rejected(protocol.CodeNoQuorum), rejected(protocol.CodeFull),
			rejected(protocol.CodeNoResponders), fmt.Errorf("not sent: %w", client.ErrTimeout), unreachable,
			&client.RefusedError{Code: protocol.CodeOverloaded}},
		false: {nil, io.EOF, rejected(protocol.CodeDenied), rejected(protocol.CodeNotFound), client.ErrClosed,
			rejected(protocol.CodeTooLarge), &client.OffsetError{}, &client.TLSError{}, client.ErrOptions,
			&client.UnknownOutcomeError{Err: client.ErrTimeout}, &client.ConnectError{Err: context.Canceled},
			errors.Join(rejected(protocol.CodeOverloaded), &client.UnknownOutcomeError{}),
			errors.Join(unreachable, &client.RefusedError{Code: protocol.CodeRevoked})},
	} {
		for _, err := range list {
			if client.Retryable(err) != want {
				t.Errorf("Retryable(%v) is not %t", err, want)
			}
		}
	}
}
