package waxwinggocloud

import (
	"context"
	"errors"

	"gocloud.dev/gcerrors"

	"github.com/waxwing-mq/waxwing/client"
)

// clientDriver has the methods that topics and subscriptions share.
type clientDriver struct{ client *client.Client }

func (d clientDriver) As(target any) bool               { return as(d.client)(target) }
func (clientDriver) ErrorAs(err error, target any) bool { return errors.As(err, target) }

func (clientDriver) ErrorCode(err error) gcerrors.ErrorCode {
	_, unknown := errors.AsType[*client.UnknownOutcomeError](err)
	is := func(target error) bool { return errors.Is(err, target) }
	switch {
	case is(context.Canceled):
		return gcerrors.Canceled
	case is(context.DeadlineExceeded), is(client.ErrTimeout):
		return gcerrors.DeadlineExceeded
	case unknown: // the codes below say that nothing was stored
		return gcerrors.Unknown
	case is(client.ErrNotFound):
		return gcerrors.NotFound
	case is(client.ErrDenied), is(client.ErrRevoked):
		return gcerrors.PermissionDenied
	case is(client.ErrInvalid), is(client.ErrTooLarge):
		return gcerrors.InvalidArgument
	case is(client.ErrLimit), is(client.ErrOverloaded), is(client.ErrFull):
		return gcerrors.ResourceExhausted
	case is(client.ErrClosed), is(client.ErrRecreated):
		return gcerrors.FailedPrecondition
	}

	return gcerrors.Unknown
}

// as returns a function that stores value in a target of the type *T.
func as[T any](value T) func(target any) bool {
	return func(target any) bool {
		p, ok := target.(*T)
		if ok {
			*p = value
		}
		return ok
	}
}
