package bucket

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"math"
	"net/url"
	"path"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/internal/progress"
)

// Errors to branch on.
var (
	ErrExists   = errors.New("the object exists")
	ErrNotFound = errors.New("the object does not exist")
	ErrLocked   = errors.New("the object is locked")
)

// Object describes a stored object.
type Object struct {
	Name     string
	Size     int64     // in bytes
	Modified time.Time // by the clock of the store
}

// Bucket holds objects. A name is relative to the URL, and has parts between slashes, none of which is empty or begins
// with a dot. Any goroutine may call the methods.
//
// If a call or a read fails after its context has ended, the error matches only ctx.Err(). It never matches the cause
// of the context, so a caller cannot take a cancellation for the end of an object, or for a missing one.
type Bucket interface {
	// Put stores all of body or nothing, and buffers at most 12 MiB of it. It returns ErrExists if the name is taken. That
	// can also happen when Put retries a request that succeeded but whose answer was lost. After any other error, the
	// whole object may or may not exist.
	Put(ctx context.Context, name string, body io.Reader) error

	// Get reads up to length bytes from offset on; a length of -1 reads to the end. It returns ErrNotFound for a missing
	// object. The caller closes the reader, which fails once ctx has ended.
	Get(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error)

	// List yields the objects whose names begin with prefix and are greater than after, in the order of their bytes.
	// It asks for 1,000 at a time. A list that is not complete ends with an error.
	List(ctx context.Context, prefix, after string) iter.Seq2[Object, error]

	// Delete frees the space of an object, with all its versions. A missing object is no error. It returns ErrLocked
	// while object lock protects the object.
	Delete(ctx context.Context, name string) error
}

// Locker is a Bucket that may have object lock.
type Locker interface {
	// ExtendLocks makes sure that the objects stay locked for at least the bucket's default retention plus spare, from now
	// on. A new lock ends less than twice spare beyond the default retention. It does nothing if the bucket has no default
	// retention, and skips missing objects.
	ExtendLocks(ctx context.Context, names []string, spare time.Duration) error
}

// Open returns the bucket of file:///FOLDER or s3://BUCKET/PREFIX. It makes no request, and its errors do not quote the
// URL. A folder is created by the first Put, and only by that.
//
// An S3 URL takes these parameters:
//
//	endpoint  such as https://s3.example.org; default: AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL, or Amazon
//	region    default: that of an Amazon endpoint, AWS_REGION, AWS_DEFAULT_REGION, or us-east-1
//	style     whether the bucket's name is in the path or the host; default: path, but host for Amazon
//	checksum  crc32c, or md5 for a store that does not know it
//	timeout   after which a request fails that makes no progress; default: 10s. It is tried three times
//
// Credentials come from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or else from a profile in Amazon's files, or else
// from a web identity or the role of the container or machine.
func Open(address string) (Bucket, error) {
	u, err := url.Parse(address)
	switch {
	case err != nil || u.Fragment != "": // gets the general error below, because err would quote the URL
	case u.User != nil:
		return nil, errors.New("the bucket's URL must not hold credentials; set AWS_ACCESS_KEY_ID and " +
			"AWS_SECRET_ACCESS_KEY")
	case u.Scheme == "file" && u.Host == "" && u.RawQuery == "" && path.IsAbs(u.Path):
		return &folder{root: path.Clean(u.Path)}, nil
	case u.Scheme == "s3":
		b, err := openS3(u)
		if err != nil {
			return nil, fmt.Errorf("the bucket's URL: %w", err)
		}
		return b, nil
	}

	return nil, errors.New("the bucket's URL must be s3://BUCKET/PREFIX, or file:///DIRECTORY with three slashes")
}

// Stat describes one object. It returns ErrNotFound if the object is missing.
func Stat(ctx context.Context, b Bucket, name string) (Object, error) {
	for o, err := range b.List(ctx, name, "") {
		if err != nil || o.Name == name {
			return o, err
		}
	}

	return Object{}, fmt.Errorf("list %s: %w", name, ErrNotFound)
}

func validName(name string) bool { return fs.ValidPath(name) && !strings.Contains("/"+name, "/.") }

// check returns an error if the name could lead out of the bucket, or if ctx has ended.
func check(ctx context.Context, name string) error {
	if !validName(name) {
		return errors.New("a part of the name is empty or begins with a dot")
	}
	return ctx.Err()
}

func checkRange(offset, length int64) error {
	if offset < 0 || length < -1 || length > math.MaxInt64-offset {
		return fmt.Errorf("%d bytes at %d are not a valid range", length, offset)
	}
	return nil
}

// wrapError adds the operation and the object's name to *err, unless that is nil. It is meant to be deferred.
func wrapError(ctx context.Context, err *error, verb, name string) {
	if *err != nil {
		*err = fmt.Errorf("%s %s: %w", verb, name, orInterruption(ctx, *err))
	}
}

// orInterruption returns err while ctx lasts. Afterwards it returns an error that only quotes the cause of ctx, because
// err may be that cause: net/http returns it as it is.
func orInterruption(ctx context.Context, err error) error {
	switch cause := context.Cause(ctx); cause {
	case nil:
		return err
	case ctx.Err():
		return cause
	default:
		return &interruption{end: ctx.Err(), cause: cause}
	}
}

// interruption is the error of a call whose context has ended with a cause.
type interruption struct{ end, cause error }

func (i *interruption) Error() string { return "interrupted: " + i.cause.Error() }
func (i *interruption) Unwrap() error { return i.end }

// listing turns a walk, which stops when visit returns errStop, into the result of List.
func listing(ctx context.Context, prefix string, walk func(visit func(Object) error) error) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		err := walk(func(o Object) error {
			if err := ctx.Err(); err != nil {
				return err
			}
			if !yield(o, nil) {
				return errStop
			}
			return nil
		})
		if err != nil && err != errStop {
			yield(Object{}, fmt.Errorf("list %q: %w", prefix, orInterruption(ctx, err)))
		}
	}
}

var errStop = errors.New("the caller has seen enough")

// reader reads up to length bytes of r, or all for -1, until ctx ends. It notes them as progress of ctx.
func reader(ctx context.Context, r io.Reader, length int64) io.Reader {
	if length >= 0 {
		r = io.LimitReader(r, length)
	}
	return readFunc(func(b []byte) (int, error) {
		if err := orInterruption(ctx, nil); err != nil {
			return 0, err
		}

		// The context may end during the read. Even io.EOF proves nothing then.
		n, err := r.Read(b)
		if n > 0 {
			progress.Note(ctx)
		}
		return n, orInterruption(ctx, err)
	})
}

type readFunc func([]byte) (int, error)

func (f readFunc) Read(b []byte) (int, error) { return f(b) }

type readCloser struct {
	io.Reader
	io.Closer
}
