package tier

import (
	"context"
	"errors"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

// ReadTimeout is how long a request waits for the bucket before it fails with an error that clients retry.
const ReadTimeout = 10 * time.Second

// Pending is the error of a read whose records exist, but are not here yet. Read again when it is done.
type Pending struct {
	Cause error // the error of the last download; nil if the reader just has to wait

	done   context.Context
	finish context.CancelFunc
}

func newPending(cause error) *Pending {
	p := &Pending{Cause: cause}
	p.done, p.finish = context.WithCancel(context.Background())
	return p
}

// pendingFor returns a Pending that is done after a time.
func pendingFor(d time.Duration, cause error) *Pending {
	p := newPending(cause)
	time.AfterFunc(d, p.finish)
	return p
}

// AsPending returns the Pending that an error wraps, or nil.
func AsPending(err error) *Pending {
	p, _ := errors.AsType[*Pending](err)
	return p
}

func (p *Pending) Error() string {
	if p.Cause != nil {
		return "the records cannot be read from the bucket: " + p.Cause.Error()
	}
	return "the records are not here yet"
}

// IsDone reports whether it is time to read again.
func (p *Pending) IsDone() bool { return p.done.Err() != nil }

// Then calls wake on a goroutine of its own when p is done, unless stop is called first.
func (p *Pending) Then(wake func()) (stop func() bool) { return context.AfterFunc(p.done, wake) }

// Wait reports whether p was done before ctx ended.
func (p *Pending) Wait(ctx context.Context) bool {
	select {
	case <-p.done.Done():
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

// Await repeats read while it returns a Pending without a cause. It gives up after ReadTimeout, or when ctx ends.
func Await(ctx context.Context, read func() error) error {
	err := read()
	if AsPending(err) == nil {
		return err
	}

	ctx, cancel := tick.WithTimeout(ctx, ReadTimeout, nil)
	defer cancel()
	for p := AsPending(err); p != nil && p.Cause == nil && p.Wait(ctx); p = AsPending(err) {
		err = read()
	}
	return err
}
