package bucket

import (
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"iter"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

const (
	retryPauseMin = 100 * time.Millisecond
	retryPauseMax = 5 * time.Second
)

// Retrying returns a bucket whose Get, List and Delete outlast an overloaded store and broken connections. Downloads
// and listings resume where they broke off. A call fails once it has made no progress for patience, and at once if the
// store refuses it or has never been reached. Put is not retried, because its body cannot be read again.
//
// notify may be nil. It is called once, with the first error that is retried.
func Retrying(b Bucket, patience time.Duration, notify func(error)) Bucket {
	return &retrying{Bucket: b, patience: patience, notify: notify}
}

type retrying struct {
	Bucket
	patience time.Duration
	notify   func(error)
	notified sync.Once
	reached  atomic.Bool // the store has responded to a request
}

// isTransient reports whether a later request may succeed.
func (r *retrying) isTransient(err error) bool {
	if refusal, ok := errors.AsType[*storeError](err); ok {
		r.reached.Store(true)
		return refusal.StatusCode >= 500 && refusal.StatusCode != http.StatusNotImplemented ||
			refusal.StatusCode == http.StatusTooManyRequests || refusal.StatusCode == http.StatusRequestTimeout ||
			refusal.Code == "RequestTimeout" // Amazon sends that with status 400
	}

	// If nothing has ever responded, the endpoint or the credentials are more likely wrong than the store is down.
	if _, noResponse := errors.AsType[*url.Error](err); noResponse {
		return r.reached.Load() || errors.Is(err, syscall.ECONNRESET)
	}

	_, broken := errors.AsType[*net.OpError](err)
	_, cutListing := errors.AsType[*xml.SyntaxError](err)
	return broken || cutListing || errors.Is(err, io.ErrUnexpectedEOF)
}

// backoff is the state of one call since its last progress. The zero value means that nothing has failed since.
type backoff struct {
	since time.Time
	pause time.Duration
}

// wait returns nil when it is time to try again after err. Otherwise it returns the error with which the call ends.
func (r *retrying) wait(ctx context.Context, b *backoff, err error) error {
	if ctx.Err() != nil || !r.isTransient(err) {
		return err
	}
	if r.notify != nil {
		r.notified.Do(func() { r.notify(err) })
	}

	// The first retry comes at once, so that a link that breaks often still has most of its speed.
	if b.since.IsZero() {
		*b = backoff{since: time.Now(), pause: retryPauseMin}
		return nil
	}
	if time.Since(b.since) >= r.patience {
		return fmt.Errorf("no progress for %v: %w", r.patience, err)
	}

	// The jitter spreads out the requests that have failed together.
	tick.Pause(ctx, b.pause/2+rand.N(b.pause/2))
	b.pause = min(2*b.pause, retryPauseMax)
	return orInterruption(ctx, nil)
}

// do repeats a request until it succeeds, or wait gives up.
func (r *retrying) do(ctx context.Context, b *backoff, request func() error) error {
	for {
		err := request()
		if err == nil {
			r.reached.Store(true)
			return nil
		}
		if err := r.wait(ctx, b, err); err != nil {
			return err
		}
	}
}

func (r *retrying) Delete(ctx context.Context, name string) error {
	return r.do(ctx, &backoff{}, func() error { return r.Bucket.Delete(ctx, name) })
}

func (r *retrying) List(ctx context.Context, prefix, after string) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		var b backoff
		last := after

		err := r.do(ctx, &b, func() error {
			for o, err := range r.Bucket.List(ctx, prefix, last) {
				if err != nil {
					return err
				}

				r.reached.Store(true)
				b = backoff{}
				last = o.Name
				if !yield(o, nil) {
					break
				}
			}
			return nil
		})
		if err != nil {
			yield(Object{}, err)
		}
	}
}

func (r *retrying) Get(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	var b backoff
	var body io.ReadCloser
	request := func() error {
		rest, err := r.Bucket.Get(ctx, name, offset, length)
		if err == nil {
			body = rest
		}
		return err
	}
	if err := r.do(ctx, &b, request); err != nil {
		return nil, err
	}

	// A buffered reader may read again after an error, which must not begin another round of retries.
	var failed error
	read := func(p []byte) (n int, err error) {
		for n == 0 && failed == nil {
			n, err = body.Read(p)
			offset += int64(n)
			if length > 0 {
				length -= int64(n)
			}
			if n > 0 {
				b = backoff{}
			}
			if err == nil || err == io.EOF {
				return n, err
			}

			_ = body.Close() // The error of the read says more.
			body = http.NoBody
			failed = r.wait(ctx, &b, err)
			if failed == nil {
				failed = r.do(ctx, &b, request)
			}
		}
		return n, failed
	}

	return readCloser{readFunc(read), closeFunc(func() error { return body.Close() })}, nil
}

type closeFunc func() error

func (f closeFunc) Close() error { return f() }
