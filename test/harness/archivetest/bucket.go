package archivetest

import (
	"context"
	"errors"
	"io"
	"iter"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/storage/bucket"
)

// ErrDown is the error of an injected fault.
var ErrDown = errors.New("the bucket is down")

// Request is one call of the bucket. A fault calls Do to let it happen.
type Request struct {
	Verb, Name string
	Do         func() error
}

// Is reports whether the request has a verb, and its name contains kind.
func (r Request) Is(verb, kind string) bool {
	return r.Verb == verb && strings.Contains(r.Name, kind)
}

// FaultyBucket is a bucket in a folder. It counts requests, and passes them through a fault.
type FaultyBucket struct {
	bucket.Bucket
	folder string

	mu     sync.Mutex
	fault  func(context.Context, Request) error
	counts map[string]int // by verb; "listed" is the most objects that one List has yielded
}

// SetFault installs a fault, or removes it if fault is nil.
func (f *FaultyBucket) SetFault(fault func(context.Context, Request) error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.fault = fault
}

// TakeCounts returns the counts, and begins new ones.
func (f *FaultyBucket) TakeCounts() map[string]int {
	f.mu.Lock()
	defer f.mu.Unlock()
	counts := f.counts
	f.counts = map[string]int{}
	return counts
}

func (f *FaultyBucket) pass(ctx context.Context, verb, name string, do func() error) error {
	f.mu.Lock()
	fault := f.fault
	f.counts[verb]++
	f.mu.Unlock()
	if fault == nil {
		return do()
	}
	return fault(ctx, Request{verb, name, do})
}

// Put implements bucket.Bucket.
func (f *FaultyBucket) Put(ctx context.Context, name string, body io.Reader) error {
	return f.pass(ctx, "put", name, func() error {
		if err := f.Bucket.Put(ctx, name, body); err != nil {
			return err
		}

		// The clock of this bucket is the virtual one. A test may have deleted the file already.
		_ = os.Chtimes(filepath.Join(f.folder, name), time.Time{}, time.Now())
		return nil
	})
}

// Delete implements bucket.Bucket.
func (f *FaultyBucket) Delete(ctx context.Context, name string) error {
	return f.pass(ctx, "delete", name, func() error { return f.Bucket.Delete(ctx, name) })
}

// Get implements bucket.Bucket.
func (f *FaultyBucket) Get(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if err := f.pass(ctx, "get", name, func() error { return nil }); err != nil {
		return nil, err
	}
	return f.Bucket.Get(ctx, name, offset, length)
}

// List implements bucket.Bucket.
func (f *FaultyBucket) List(ctx context.Context, prefix, after string) iter.Seq2[bucket.Object, error] {
	return func(yield func(bucket.Object, error) bool) {
		if err := f.pass(ctx, "list", prefix, func() error { return nil }); err != nil {
			yield(bucket.Object{}, err)
			return
		}
		n := 0
		f.Bucket.List(ctx, prefix, after)(func(o bucket.Object, err error) bool { n++; return yield(o, err) })
		f.mu.Lock()
		defer f.mu.Unlock()
		f.counts["listed"] = max(f.counts["listed"], n)
	}
}

// Down is the fault that fails every request.
func Down(context.Context, Request) error { return ErrDown }

// Locked is a fault that protects objects from deletion.
func Locked(kind string) func(context.Context, Request) error {
	return func(_ context.Context, r Request) error {
		if r.Is("delete", kind) {
			return bucket.ErrLocked
		}
		return r.Do()
	}
}

// LockingBucket is a bucket that notes whose locks were extended.
type LockingBucket struct {
	*FaultyBucket
	Extended sync.Map
}

// ExtendLocks implements bucket.Locker.
func (l *LockingBucket) ExtendLocks(_ context.Context, names []string, _ time.Duration) error {
	for _, name := range names {
		l.Extended.Store(name, true)
	}
	return nil
}

// NewFaultyBucket wraps a bucket that is stored in folder.
func NewFaultyBucket(b bucket.Bucket, folder string) *FaultyBucket {
	return &FaultyBucket{Bucket: b, folder: folder, counts: map[string]int{}}
}
