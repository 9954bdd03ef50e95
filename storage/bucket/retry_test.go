package bucket_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/storage/bucket"
	"github.com/waxwing-mq/waxwing/test/harness/buckettest"
	"github.com/waxwing-mq/waxwing/test/harness/s3test"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestRetryingKeepsTheContract(t *testing.T) {
	buckettest.Contract(t, 100_000, func(t *testing.T) bucket.Bucket {
		return bucket.Retrying(open(t, "file://"+t.TempDir()), time.Minute, nil)
	})
}

// flaky breaks each download after three bytes, and each listing after one name. While down is set, Get returns it.
type flaky struct {
	bucket.Bucket
	down error
}

func (f *flaky) Get(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if f.down != nil {
		return nil, f.down
	}

	content, err := buckettest.Read(ctx, f.Bucket, name, offset, length)
	if len(content) <= 3 {
		return io.NopCloser(strings.NewReader(string(content))), err
	}
	return io.NopCloser(io.MultiReader(strings.NewReader(string(content[:3])), iotest.ErrReader(io.ErrUnexpectedEOF))), err
}

func (f *flaky) List(ctx context.Context, prefix, after string) iter.Seq2[bucket.Object, error] {
	return func(yield func(bucket.Object, error) bool) {
		for o, err := range f.Bucket.List(ctx, prefix, after) {
			if yield(o, err) {
				yield(bucket.Object{}, io.ErrUnexpectedEOF)
			}
			return
		}
	}
}

func TestRetryingGoesOnWhileThereIsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &flaky{Bucket: open(t, "file://"+t.TempDir())}
		names := []string{"a", "b", "c"}
		for _, name := range names {
			buckettest.Put(t, f, name, []byte("0123456789abcdef"))
		}

		notes := 0
		b := bucket.Retrying(f, time.Minute, func(error) { notes++ })
		failsAfter := func(want time.Duration) {
			t.Helper()
			f.down = &url.Error{Op: "Get", Err: errors.New("connection refused")}
			began := time.Now()
			_, err := b.Get(t.Context(), "a", 0, -1)
			if took := time.Since(began); !errors.Is(err, f.down) || took < want || took > want+want/10 {
				t.Errorf("got %v after %v, want the store's error after %v", err, took, want)
			}
			f.down = nil
		}

		failsAfter(0)
		for length, want := range map[int64]string{-1: "23456789abcdef", 10: "23456789ab"} {
			if got, err := buckettest.Read(t.Context(), b, "a", 2, length); err != nil || string(got) != want {
				t.Errorf("got %q and %v, want %q", got, err, want)
			}
		}
		if got := buckettest.Names(t, b, "", ""); !slices.Equal(got, names) || notes != 1 {
			t.Errorf("got %q after %d notes, want %q after one", got, notes, names)
		}
		failsAfter(time.Minute)
	})
}

func TestRetryingOutlastsOnlyTransientRefusals(t *testing.T) {
	suite.Need(t, suite.Check)
	for status, transient := range map[int]bool{503: true, 429: true, 403: false} {
		var requests atomic.Int32
		b := bucket.Retrying(serve(t, "", func(w http.ResponseWriter, _ *http.Request) {
			if requests.Add(1) <= 4 {
				s3test.Refuse(w, status, "Refused")
				return
			}
			s3test.Refuse(w, http.StatusNotFound, "NoSuchKey")
		}), time.Minute, nil)

		err := b.Delete(t.Context(), "x")
		if (err == nil) != transient || err != nil && !strings.Contains(err.Error(), fmt.Sprint(status)) {
			t.Errorf("status %d: got %v", status, err)
		}
	}
}

func TestRetryingResumesADownloadThatEndsWithoutALength(t *testing.T) {
	suite.Need(t, suite.Check)
	const content = "0123456789"
	b := bucket.Retrying(serve(t, "", func(w http.ResponseWriter, r *http.Request) {
		from := 0
		if _, err := fmt.Sscanf(r.Header.Get("Range"), "bytes=%d-", &from); err == nil {
			w.Header().Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", from, len(content)-1, len(content)))
		}
		w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
		w.WriteHeader(http.StatusPartialContent)
		w.(http.Flusher).Flush()
		fmt.Fprint(w, content[from:min(from+4, len(content))])
	}), time.Minute, nil)

	if got, err := buckettest.Read(t.Context(), b, "x", 0, -1); err != nil || string(got) != content {
		t.Errorf("got %q and %v", got, err)
	}
}
