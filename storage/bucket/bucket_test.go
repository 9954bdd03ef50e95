package bucket_test

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/storage/bucket"
	"github.com/waxwing-mq/waxwing/test/harness/buckettest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func open(t *testing.T, url string) bucket.Bucket {
	t.Helper()
	b, err := bucket.Open(url)
	must(t, err)
	return b
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestFolder(t *testing.T) {
	buckettest.Contract(t, 100_000, func(t *testing.T) bucket.Bucket {
		dir := filepath.Join(t.TempDir(), "new/archive")
		t.Cleanup(func() {
			if left, _ := filepath.Glob(dir + "/.incoming/*"); left != nil {
				t.Errorf("left behind: %q", left)
			}
		})
		return open(t, "file://"+dir)
	})
}

func TestFolderSortsAsS3AndRemovesWhatCrashesLeft(t *testing.T) {
	dir := t.TempDir()
	b := open(t, "file://"+dir)
	buckettest.Put(t, b, "a/x", nil)
	old, busy := dir+"/.incoming/old", dir+"/.incoming/busy"
	must(t, errors.Join(os.WriteFile(old, nil, 0o600), os.WriteFile(busy, nil, 0o600),
		os.Chtimes(old, time.Time{}, time.Now().Add(-2*time.Hour))))
	buckettest.Put(t, b, "a-x", nil)
	if left, _ := filepath.Glob(dir + "/.incoming/*"); !slices.Equal(left, []string{busy}) {
		t.Errorf("got %q, want only the file that another writer may need", left)
	}

	if got, want := buckettest.Names(t, b, "", ""), []string{"a-x", "a/x"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestFolderReadsNothingBeforeTheStartOfAList(t *testing.T) {
	dir := t.TempDir()
	for i := range 500 {
		must(t, os.MkdirAll(fmt.Sprint(dir, "/a/b/", i), 0o700))
	}
	b := open(t, "file://"+dir)
	if n := testing.AllocsPerRun(1, func() { buckettest.Names(t, b, "", "a/\x7f") }); n > 500 {
		t.Errorf("%v allocations, so it has read the folders that it should pass over", n)
	}
}

// noAmazon hides the environment and the files of whoever runs the test.
func noAmazon(t *testing.T) {
	for _, v := range os.Environ() {
		if name, _, _ := strings.Cut(v, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	t.Setenv("AWS_ACCESS_KEY_ID", "from-environment")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "HIDDEN")
	t.Setenv("HOME", t.TempDir())
}

func TestBadURLsAreRefusedAndNotQuoted(t *testing.T) {
	noAmazon(t)
	for url, want := range map[string]string{
		"/HIDDEN":                                  "file:///DIRECTORY",
		"file://HIDDEN/x":                          "three slashes",
		"file:///x?HIDDEN=1":                       "file:///DIRECTORY",
		"https://HIDDEN/x":                         "s3://BUCKET",
		"s3://key:HIDDEN@bucket/x":                 "must not hold credentials",
		"s3://key:HIDDEN/more@bucket/x":            "s3://BUCKET",
		"s3://bucket/x#HIDDEN":                     "s3://BUCKET",
		"s3://bucket?key=HIDDEN":                   "only parameters",
		"s3://host:9000/HIDDEN":                    "endpoint=",
		"s3://bucket/../HIDDEN":                    "prefix",
		"s3://bucket?endpoint=HIDDEN":              "https://HOST",
		"s3://bucket?endpoint=https://k:HIDDEN@h":  "https://HOST",
		"s3://bucket?endpoint=https://host/HIDDEN": "https://HOST",
		"s3://bucket?style=HIDDEN":                 "path or host",
		"s3://bucket?checksum=HIDDEN":              "crc32c or md5",
		"s3://bucket?timeout=0s":                   "duration",
	} {
		_, err := bucket.Open(url)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "HIDDEN") {
			t.Errorf("%s: got %v, want an error with %q", url, err, want)
		}
	}
}

func TestAddresses(t *testing.T) {
	noAmazon(t)
	check := func(url, want string) {
		t.Helper()
		if got := bucket.Address(open(t, url)); got != want {
			t.Errorf("%s: got %s, want %s", url, got, want)
		}
	}

	check("s3://logs", "https://logs.s3.us-east-1.amazonaws.com/")
	check("s3://a.logs/x/y/?region=cn-north-1", "https://s3.cn-north-1.amazonaws.com.cn/a.logs/x/y/")
	t.Setenv("AWS_REGION", "eu-west-1")
	check("s3://logs/x", "https://logs.s3.eu-west-1.amazonaws.com/x/")
	check("s3://logs?endpoint=https://s3.amazonaws.com", "https://logs.s3.eu-west-1.amazonaws.com/")
	for _, host := range []string{"s3.dualstack.eu-west-1", "s3.us-west-2", "s3.xx-new-1", "s3-accelerate"} {
		check("s3://logs?endpoint=https://"+host+".amazonaws.com", "https://logs."+host+".amazonaws.com/")
	}
	check("s3://a.logs?endpoint=https://s3.dualstack.us-west-2.amazonaws.com",
		"https://s3.dualstack.us-west-2.amazonaws.com/a.logs/")
	t.Setenv("AWS_ENDPOINT_URL", "http://store:9000/")
	check("s3://logs/x", "http://store:9000/logs/x/")
	check("s3://logs/x?endpoint=https://other&style=host", "https://logs.other/x/")
}

// serve returns a bucket whose store is a function. It shows what the real one in test/s3 cannot be made to do.
func serve(t *testing.T, query string, h http.HandlerFunc) bucket.Bucket {
	noAmazon(t)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
		h(w, r)
	}))
	t.Cleanup(server.Close)
	return open(t, "s3://logs?endpoint="+server.URL+query)
}

func TestCredentials(t *testing.T) {
	b := serve(t, "", func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.Header.Get("Authorization")) })
	url := "s3://logs?endpoint=" + strings.TrimSuffix(bucket.Address(b), "/logs/")
	check := func(want string) {
		t.Helper()
		got, err := buckettest.Read(t.Context(), open(t, url), "x", 0, -1)
		if text := fmt.Sprint(string(got), err); !strings.Contains(text, want) || strings.Contains(text, "HIDDEN") {
			t.Errorf("got %s, want %s", text, want)
		}
	}

	role := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `{"AccessKeyId": "from-role", "SecretAccessKey": "HIDDEN", "Expiration": "2100-01-01T00:00:00Z"}`)
	}))
	defer role.Close()

	file := filepath.Join(t.TempDir(), "credentials")
	must(t, os.WriteFile(file, []byte("[default]\naws_access_key_id=from-file\naws_secret_access_key=HIDDEN\n"), 0o600))
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", file)
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", role.URL)
	check("Credential=from-environment/")
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	check("Credential=from-file/")
	must(t, os.Remove(file))
	check("Credential=from-role/")
	t.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", "/no/token")
	check("no credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, in a file, or from a role: open /no/token")
}

func TestStoreWithoutIfNoneMatch(t *testing.T) {
	var stored atomic.Int32
	b := serve(t, "", func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Header.Get("If-None-Match") != "":
			w.WriteHeader(http.StatusNotImplemented)
		case r.Method == "PUT":
			stored.Add(1)
			w.Header().Set("ETag", "1")
		case stored.Load() == 0:
			w.WriteHeader(http.StatusNotFound)
		}
	})

	buckettest.Put(t, b, "x", []byte("first"))
	if err := b.Put(t.Context(), "x", strings.NewReader("second")); !errors.Is(err, bucket.ErrExists) ||
		stored.Load() != 1 {
		t.Errorf("got %v after %d uploads, want ErrExists after 1", err, stored.Load())
	}
}

func TestStrangeAnswersAreErrors(t *testing.T) {
	suite.Need(t, suite.Check)
	list := func(b bucket.Bucket) (err error) {
		for _, err = range b.List(t.Context(), "", "") {
		}
		return err
	}

	get := func(b bucket.Bucket) error { _, err := buckettest.Read(t.Context(), b, "x", 2, 2); return err }
	put := func(b bucket.Bucket) error { return b.Put(t.Context(), "x", strings.NewReader("x")) }
	remove := func(b bucket.Bucket) error { return b.Delete(t.Context(), "x") }
	page := func(text string) string { return "<ListBucketResult>" + text + "</ListBucketResult>" }
	for _, c := range []struct {
		call         func(bucket.Bucket) error
		status       int
		header, body string
		want         string
	}{
		{list, 200, "", "<html>Please log in</html>", "not that of an S3 store"},
		{put, 200, "", "<html>Please log in</html>", "not that of an S3 store"},
		{list, 200, "", page("<IsTruncated>true</IsTruncated>"), "continuation token"},
		{list, 200, "", page("<Contents><Key>b</Key></Contents><Contents><Key>a</Key></Contents>"), "order"},
		{get, 200, "", "the whole object", "range"},
		{get, 404, "", "<Error><Code>NoSuchBucket</Code></Error>", "404 NoSuchBucket"},
		{put, 200, "", "<Error><Code>InternalError</Code></Error>", "no ETag"},
		{put, 301, "X-Amz-Bucket-Region", "", "add region=other"},
		{remove, 200, "X-Amz-Version-Id", "", "still has the version"},
	} {
		err := c.call(serve(t, "", func(w http.ResponseWriter, r *http.Request) {
			if c.header != "" {
				w.Header().Set(c.header, "other")
			}
			w.WriteHeader(cmp.Or(map[string]int{"DELETE": http.StatusNoContent}[r.Method], c.status))
			io.WriteString(w, c.body)
		}))
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%d %s: got %v, want an error with %q", c.status, c.body, err, c.want)
		}
	}
}

// TestABrokenConnectionIsNotTheEndOfARange: a proxy sends no Content-Length, and ends the body early.
func TestABrokenConnectionIsNotTheEndOfARange(t *testing.T) {
	for sent, want := range map[string]error{"0123": io.ErrUnexpectedEOF, "0123456789": nil} {
		b := serve(t, "", func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Range", "bytes 0-9/10")
			w.Header().Set("Transfer-Encoding", "identity") // The body ends with the connection.
			w.WriteHeader(http.StatusPartialContent)
			io.WriteString(w, sent)
		})

		if got, err := buckettest.Read(t.Context(), b, "x", 0, 50); err != want || string(got) != sent {
			t.Errorf("got %q and %v, want %q and %v", got, err, sent, want)
		}
	}
}

func TestHangingRequestsFail(t *testing.T) {
	suite.Need(t, suite.Check)
	end := make(chan struct{})
	defer close(end)

	b := serve(t, "&timeout=50ms", func(w http.ResponseWriter, r *http.Request) {
		if r.Method == "GET" {
			io.WriteString(w, "the beginning")
			w.(http.Flusher).Flush()
		}
		<-end
	})

	_, getErr := buckettest.Read(t.Context(), b, "x", 0, -1)
	for i, err := range []error{getErr, b.Delete(t.Context(), "x"),
		b.Put(t.Context(), "x", strings.NewReader(strings.Repeat("x", 8<<20)))} {
		if err == nil {
			t.Errorf("request %d succeeded", i)
		}
	}
}

// The kernel takes megabytes of an upload at once, so they travel while the client already waits for the response.
func TestSlowUploadSucceeds(t *testing.T) {
	suite.Need(t, suite.Check)
	if runtime.GOOS != "linux" {
		t.Skip("only Linux reports acknowledged bytes")
	}

	var uploads atomic.Int32
	b := serve(t, "&timeout=1s", func(w http.ResponseWriter, r *http.Request) {
		uploads.Add(1)
		w.Header().Set("ETag", `"1"`)
		for range tick.Every(r.Context(), 25*time.Millisecond) {
			if _, err := io.CopyN(io.Discard, r.Body, 32<<10); err != nil {
				return
			}
		}
	})

	err := b.Put(t.Context(), "x", strings.NewReader(strings.Repeat("x", 4<<20)))
	if err != nil || uploads.Load() != 1 {
		t.Errorf("got %v after %d uploads, want one that succeeds", err, uploads.Load())
	}
}

// What is put into the mount point of a share is hidden when the share is back.
func TestAFolderThatHasVanishedIsNotMadeAgain(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "share", "bucket")
	b, err := bucket.Open("file://" + dir)
	put := func(name string) error { return b.Put(t.Context(), name, strings.NewReader("text")) }
	if err = errors.Join(err, put("first"), os.Rename(dir, dir+"-away")); err != nil {
		t.Fatal(err)
	}
	if err := put("second"); err == nil || !strings.Contains(err.Error(), "vanished") {
		t.Errorf("without its folder, a put gives %v", err)
	}
	if err := errors.Join(os.Rename(dir+"-away", dir), put("second")); err != nil {
		t.Error(err)
	}
}
