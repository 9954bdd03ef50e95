package s3

import (
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/minio/minio-go/v7/pkg/signer"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/storage/bucket"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

const accessKey, secretKey = "tester", "not-a-secret"

var seaweedFlag = flag.String("seaweedfs", "", "the program weed, to use in place of versitygw")

// store is a running S3 server.
type store struct {
	*launch.Process
	endpoint string
	buckets  int
}

// startStore also puts the credentials into the environment, from which brokers and commands inherit them.
func startStore(t testing.TB) *store {
	t.Setenv("AWS_ACCESS_KEY_ID", accessKey)
	t.Setenv("AWS_SECRET_ACCESS_KEY", secretKey)
	t.Setenv("AWS_REGION", "us-east-1")
	var ports launch.Ports
	t.Cleanup(func() { ports.Close() })
	address, err := ports.Reserve("127.0.0.1")
	must(t, err)

	server := versitygw
	if *seaweedFlag != "" {
		server = seaweedFS
	}
	p, err := launch.Spawn(server(t, &ports, address))
	must(t, err)
	t.Cleanup(p.Kill)

	await(t, "the S3 server", func() error {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return fmt.Errorf("%w: %s", err, p.Log())
		}
		return conn.Close()
	})

	// After its start, SeaweedFS holds uploads to a second bucket for 15 s, which is longer than some tests wait.
	s := &store{Process: p, endpoint: "http://" + address}
	for range 2 {
		s.call(t, "PUT", s.newBucket(t, "plain")+"/first", strings.Repeat("x", 1000))
	}
	return s
}

func versitygw(t testing.TB, _ *launch.Ports, address string) launch.Options {
	return launch.Options{Binary: processtest.Go(t, nil, "tool", "-n", "versitygw"),
		Args: []string{"--quiet", "--keep-alive", "--port", address, "--access", accessKey, "--secret", secretKey,
			"posix", "--versioning-dir", t.TempDir(), t.TempDir()}}
}

// seaweedFS takes its credentials from the environment.
func seaweedFS(t testing.TB, ports *launch.Ports, address string) launch.Options {
	host, port, err := net.SplitHostPort(address)
	must(t, err)

	args := []string{"-logtostderr", "server", "-dir=" + t.TempDir(), "-ip=" + host, "-ip.bind=" + host, "-s3",
		"-s3.port=" + port, "-s3.port.iceberg=0", "-master.peers=none", "-master.telemetry=false",
		"-master.volumeSizeLimitMB=256", "-volume.max=1000"}
	for _, name := range []string{"master.port", "master.port.grpc", "volume.port", "volume.port.grpc", "filer.port",
		"filer.port.grpc", "s3.port.grpc"} {
		reserved, err := ports.Reserve(host)
		must(t, err)
		args = append(args, "-"+name+"="+strings.TrimPrefix(reserved, host+":"))
	}

	return launch.Options{Binary: *seaweedFlag, Args: args}
}

// call sends a request that the broker never sends, and returns the answer.
func (s *store) call(t testing.TB, method, path, body string, header ...string) string {
	t.Helper()
	r, err := http.NewRequest(method, s.endpoint+"/"+path, strings.NewReader(body))
	must(t, err)
	sum := md5.Sum([]byte(body))
	r.Header.Set("Content-Md5", base64.StdEncoding.EncodeToString(sum[:]))
	r.Header.Set("X-Amz-Content-Sha256", fmt.Sprintf("%x", sha256.Sum256([]byte(body))))
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}

	answer, err := http.DefaultClient.Do(signer.SignV4(*r, accessKey, secretKey, "", "us-east-1"))
	must(t, err)
	defer answer.Body.Close()

	text, err := io.ReadAll(answer.Body)
	if err != nil || answer.StatusCode/100 != 2 {
		t.Fatalf("%s %s: %s %s, %v", method, path, answer.Status, text, err)
	}
	return string(text)
}

// newBucket makes a bucket and returns its name. kind is "plain", "versioned", or "locked" (for a day).
func (s *store) newBucket(t testing.TB, kind string) string {
	s.buckets++
	name := fmt.Sprint(kind, s.buckets)
	s.call(t, "PUT", name, "", "X-Amz-Bucket-Object-Lock-Enabled", fmt.Sprint(kind == "locked"))
	switch kind {
	case "versioned":
		s.call(t, "PUT", name+"?versioning", "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")
	case "locked":
		s.call(t, "PUT", name+"?object-lock", "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>"+
			"<Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule>"+
			"</ObjectLockConfiguration>")
	}

	return name
}

func urlOf(name, endpoint string) string { return "s3://" + name + "/some/prefix?endpoint=" + endpoint }

func open(t testing.TB, url string) bucket.Bucket {
	t.Helper()
	b, err := bucket.Open(url)
	must(t, err)
	return b
}

// fault is what happens to a request on its way.
type fault int

const (
	none fault = iota
	requestLost
	requestHangs
	answerLost // after the store has done its work
	answerHangs
	busy
	damaged // the first byte of the body changes
)

// proxy stands before a store. choose may be replaced at any time.
type proxy struct {
	endpoint string
	choose   atomic.Pointer[func(*http.Request) fault]
	faults   atomic.Int64
}

func (p *proxy) set(choose func(*http.Request) fault) { p.choose.Store(&choose) }
func (p *proxy) heal()                                { p.set(func(*http.Request) fault { return none }) }

func (s *store) startProxy(t testing.TB) *proxy {
	target, err := url.Parse(s.endpoint)
	must(t, err)
	forward, p := httputil.NewSingleHostReverseProxy(target), &proxy{}
	forward.ErrorHandler = func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) }
	p.heal()

	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		f := (*p.choose.Load())(r)
		if f != none {
			p.faults.Add(1)
		}

		switch f {
		case damaged:
			r.Body.Read(make([]byte, 1))
			r.Body = io.NopCloser(io.MultiReader(strings.NewReader("!"), r.Body))
			fallthrough
		case none:
			forward.ServeHTTP(w, r)
			return
		case busy:
			http.Error(w, "<Error><Code>SlowDown</Code></Error>", http.StatusServiceUnavailable)
			return
		case answerLost, answerHangs:
			forward.ServeHTTP(httptest.NewRecorder(), r)
		}

		if f == requestHangs || f == answerHangs {
			select {
			case <-r.Context().Done():
			case <-t.Context().Done():
			}
		}
		panic(http.ErrAbortHandler)
	}))
	t.Cleanup(server.Close)

	p.endpoint = server.URL
	return p
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// await tries something until it succeeds, for at most five minutes.
func await(t testing.TB, what string, try func() error) {
	t.Helper()
	poll.Until(t, what, 50*time.Millisecond, poll.Timeout, try)
}
