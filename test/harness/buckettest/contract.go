// Package buckettest checks what every kind of bucket promises.
//
// This package is not part of the stable API, and may change in any release.
package buckettest

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/iotest"

	"github.com/waxwing-mq/waxwing/storage/bucket"
)

// Random returns n bytes that depend only on n.
func Random(n int) []byte {
	b := make([]byte, n)
	rand.NewChaCha8([32]byte{byte(n)}).Read(b)
	return b
}

// Put stores an object, or fails the test.
func Put(t testing.TB, b bucket.Bucket, name string, data []byte) {
	t.Helper()
	if err := b.Put(t.Context(), name, bytes.NewReader(data)); err != nil {
		t.Fatal(err)
	}
}

// Read returns what Get reads.
func Read(ctx context.Context, b bucket.Bucket, name string, offset, length int64) ([]byte, error) {
	r, err := b.Get(ctx, name, offset, length)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(r)
}

// Want fails the test unless an object has this content.
func Want(t testing.TB, b bucket.Bucket, name string, want []byte) {
	t.Helper()
	if got, err := Read(t.Context(), b, name, 0, -1); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%s: got %d bytes %.20q and %v, want %d bytes %.20q", name, len(got), got, err, len(want), want)
	}
}

// Names returns what List yields, or fails the test.
func Names(t testing.TB, b bucket.Bucket, prefix, after string) (names []string) {
	t.Helper()
	for o, err := range b.List(t.Context(), prefix, after) {
		if err != nil {
			t.Fatal(err)
		}
		names = append(names, o.Name)
	}
	return names
}

// Contract runs the checks, each with a new and empty bucket. large is a size that needs several requests.
func Contract(t *testing.T, large int, open func(*testing.T) bucket.Bucket) {
	for name, check := range map[string]func(*testing.T, bucket.Bucket, int){"never overwrites": neverOverwrites,
		"one writer wins": oneWriterWins, "all or nothing": allOrNothing, "ranges": ranges, "lists": lists,
		"deletes": deletes, "names": names, "cancellations": cancellations} {
		t.Run(name, func(t *testing.T) { check(t, open(t), large) })
	}
}

func neverOverwrites(t *testing.T, b bucket.Bucket, large int) {
	for name, size := range map[string]int{"empty": 0, "a/small": 100, "a/b/large": large} {
		Put(t, b, name, Random(size))
		if err := b.Put(t.Context(), name, bytes.NewReader(Random(size+1))); !errors.Is(err, bucket.ErrExists) {
			t.Errorf("%s again: got %v, want ErrExists", name, err)
		}
		Want(t, b, name, Random(size))
	}
}

func oneWriterWins(t *testing.T, b bucket.Bucket, _ int) {
	var writers sync.WaitGroup
	errs := make([]error, 8)
	for i := range errs {
		writers.Go(func() { errs[i] = b.Put(t.Context(), "x/y", bytes.NewReader(Random(1000+i))) })
	}

	writers.Wait()
	winner := slices.Index(errs, nil)
	for i, err := range errs {
		if i != winner && !errors.Is(err, bucket.ErrExists) {
			t.Errorf("writer %d: got %v, want ErrExists", i, err)
		}
	}
	Want(t, b, "x/y", Random(1000+winner))
}

type cancelling context.CancelFunc

func (c cancelling) Read([]byte) (int, error) { c(); return 0, io.EOF }

func allOrNothing(t *testing.T, b bucket.Bucket, large int) {
	for _, size := range []int{100, large} {
		body := io.MultiReader(bytes.NewReader(Random(size)), iotest.ErrReader(io.ErrUnexpectedEOF))
		if err := b.Put(t.Context(), "x", body); !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("a body that breaks after %d bytes: got %v", size, err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		body = io.MultiReader(bytes.NewReader(Random(size)), cancelling(cancel), strings.NewReader("more"))
		if err := b.Put(ctx, "x", body); !errors.Is(err, context.Canceled) {
			t.Errorf("cancelled after %d bytes: got %v", size, err)
		}
	}
	if got := Names(t, b, "", ""); got != nil {
		t.Errorf("failed uploads left %q", got)
	}
}

// cancellations ends each call with a cause that has a meaning for callers. No result may have that meaning.
func cancellations(t *testing.T, b bucket.Bucket, large int) {
	Put(t, b, "old", Random(large))

	calls := map[string]func(ctx context.Context, cancel func()) error{
		"Put in the middle": func(ctx context.Context, cancel func()) error {
			return b.Put(ctx, "new", io.MultiReader(strings.NewReader("012"), cancelling(cancel), strings.NewReader("3"),
				strings.NewReader("456789")))
		},
		"Put of a body that returns the cause": func(ctx context.Context, cancel func()) error {
			return b.Put(ctx, "new", io.MultiReader(strings.NewReader("0123"), readFunc(func([]byte) (int, error) {
				cancel()
				return 0, context.Cause(ctx)
			})))
		},
		"Read": func(ctx context.Context, cancel func()) error {
			body, err := b.Get(ctx, "old", 0, -1)
			if err != nil {
				return err
			}
			defer body.Close()

			cancel()
			_, err = io.ReadAll(body)
			return err
		},
		"Get": func(ctx context.Context, cancel func()) error {
			cancel()
			_, err := Read(ctx, b, "old", 0, -1)
			return err
		},
		"Stat": func(ctx context.Context, cancel func()) error {
			cancel()
			_, err := bucket.Stat(ctx, b, "old")
			return err
		},
		"Delete": func(ctx context.Context, cancel func()) error {
			cancel()
			return b.Delete(ctx, "old")
		},
	}

	for _, cause := range []error{io.EOF, io.ErrUnexpectedEOF, bucket.ErrNotFound, bucket.ErrExists} {
		for name, call := range calls {
			ctx, cancel := context.WithCancelCause(t.Context())
			err := call(ctx, func() { cancel(cause) })
			cancel(nil)

			if !errors.Is(err, context.Canceled) || errors.Is(err, cause) {
				t.Errorf("%s, cancelled with %q: got %v, want an error that matches only context.Canceled", name, cause, err)
			}
		}
	}

	if got := Names(t, b, "", ""); !slices.Equal(got, []string{"old"}) {
		t.Errorf("cancelled calls left %q, want only the old object", got)
	}
}

type readFunc func([]byte) (int, error)

func (f readFunc) Read(p []byte) (int, error) { return f(p) }

func ranges(t *testing.T, b bucket.Bucket, _ int) {
	Put(t, b, "x", []byte("0123456789"))
	for r, want := range map[[2]int64]string{{0, 1}: "0", {3, 4}: "3456", {7, -1}: "789", {8, 50}: "89", {0, 0}: "",
		{4, 0}: "", {10, -1}: "", {50, 2}: ""} {
		if got, err := Read(t.Context(), b, "x", r[0], r[1]); err != nil || string(got) != want {
			t.Errorf("%v: got %q and %v, want %q", r, got, err, want)
		}
	}

	for _, r := range [][2]int64{{-1, 1}, {0, -2}, {2, 1<<63 - 1}} {
		if got, err := Read(t.Context(), b, "x", r[0], r[1]); err == nil {
			t.Errorf("%v: got %q, want an error", r, got)
		}
	}
}

func lists(t *testing.T, b bucket.Bucket, _ int) {
	all := []string{"a/1", "a/2", "a/b/1", "a/c", "a0", "ab/1", "b"}
	for _, name := range slices.Backward(all) {
		Put(t, b, name, []byte(name))
	}

	for _, prefix := range []string{"", "a", "a/", "a/b", "a/b/1", "none/", "../"} {
		for _, after := range append([]string{"", "a/15", "z"}, all...) {
			want := slices.DeleteFunc(slices.Clone(all), func(name string) bool {
				return name <= after || !strings.HasPrefix(name, prefix)
			})
			if got := Names(t, b, prefix, after); !slices.Equal(got, want) {
				t.Errorf("prefix %q after %q: got %q, want %q", prefix, after, got, want)
			}
		}
	}

	for o, err := range b.List(t.Context(), "", "") {
		if err != nil || o.Size != 3 || o.Modified.IsZero() {
			t.Errorf("got %+v and %v, want 3 bytes and a time", o, err)
		}
		break
	}

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	var last error
	for _, last = range b.List(ctx, "", "") {
	}

	if !errors.Is(last, context.Canceled) {
		t.Errorf("a cancelled list ends with %v", last)
	}
}

func deletes(t *testing.T, b bucket.Bucket, _ int) {
	Put(t, b, "a/x", []byte("old"))
	Put(t, b, "a/xy", []byte("stays"))
	for _, name := range []string{"a/x", "a/x", "never/there"} {
		if err := b.Delete(t.Context(), name); err != nil {
			t.Error(err)
		}
		if _, err := b.Get(t.Context(), name, 0, -1); !errors.Is(err, bucket.ErrNotFound) {
			t.Errorf("%s: got %v, want ErrNotFound", name, err)
		}
	}

	Put(t, b, "a/x", []byte("new"))
	Want(t, b, "a/x", []byte("new"))
	Want(t, b, "a/xy", []byte("stays"))
}

func names(t *testing.T, b bucket.Bucket, _ int) {
	for _, name := range []string{"", ".", "/a", "a/", "a//b", "../a", "a/../../b", ".incoming/a"} {
		_, err := b.Get(t.Context(), name, 0, -1)
		if err == nil || errors.Is(err, bucket.ErrNotFound) || b.Delete(t.Context(), name) == nil ||
			b.Put(t.Context(), name, strings.NewReader("x")) == nil {
			t.Errorf("the name %q is accepted", name)
		}
	}

	const odd = "a b+c/ä=&?#:"
	Put(t, b, odd, []byte("odd"))
	Want(t, b, odd, []byte("odd"))
	if got := Names(t, b, "a b+", ""); !slices.Equal(got, []string{odd}) {
		t.Errorf("got %q, want %q", got, odd)
	}
}
