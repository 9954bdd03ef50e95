package bucket

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"
	"github.com/minio/minio-go/v7/pkg/signer"
	"golang.org/x/crypto/x509roots/fallback/bundle"

	"github.com/waxwing-mq/waxwing/internal/units"
)

const (
	attempts    = 3
	answerBytes = 4 << 20 // more than a list of 1,000 of the longest names
)

// s3 is a bucket in an S3 store.
type s3 struct {
	base           url.URL // of the bucket; its path ends with a slash
	prefix, region string  // prefix is empty or ends with a slash
	md5            bool
	client         *http.Client
	credentials    *credentials.Credentials
	unconditional  atomic.Bool // the store has said that it lacks If-None-Match
}

func openS3(u *url.URL) (*s3, error) {
	query, err := url.ParseQuery(u.RawQuery)
	take := func(key string, defaults ...string) string {
		defer query.Del(key)
		return cmp.Or(query.Get(key), cmp.Or(defaults...))
	}
	s := &s3{prefix: strings.Trim(u.Path, "/"),
		region: take("region", os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION"), "us-east-1")}
	endpoint, style := take("endpoint", os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL")), "path"
	if endpoint == "" {
		endpoint = "https://s3." + s.region + ".amazonaws.com"
		if strings.HasPrefix(s.region, "cn-") {
			endpoint += ".cn"
		}
		if !strings.Contains(u.Host, ".") { // which Amazon's certificate would not cover
			style = "host"
		}
	}
	style, checksum := take("style", style), take("checksum", "crc32c")
	timeout, timeoutErr := units.ParseDuration(take("timeout", "10s"))
	base, baseErr := url.Parse(strings.TrimSuffix(endpoint, "/"))
	switch {
	case err != nil || len(query) > 0:
		return nil, errors.New("its only parameters are endpoint, region, style, checksum and timeout")
	case s3utils.CheckValidBucketNameStrict(u.Host) != nil:
		return nil, errors.New("a bucket's name has 3 to 63 small letters, digits, dots or hyphens; " +
			"name a server with ?endpoint=https://HOST")
	case s.prefix != "" && !validName(s.prefix):
		return nil, errors.New("a part of the prefix is empty or begins with a dot")
	case baseErr != nil || base.Host == "" || !slices.Contains([]string{"https", "http"}, base.Scheme) ||
		base.String() != base.Scheme+"://"+base.Host:
		return nil, errors.New("the endpoint must be https://HOST or http://HOST, with a port or without")
	case style != "path" && style != "host":
		return nil, errors.New("style must be path or host")
	case checksum != "crc32c" && checksum != "md5":
		return nil, errors.New("checksum must be crc32c or md5")
	case timeoutErr != nil || timeout <= 0:
		return nil, errors.New("timeout must be a duration such as 30s")
	}
	if s.prefix != "" {
		s.prefix += "/"
	}
	if base.Path = "/" + u.Host + "/"; style == "host" {
		base.Host, base.Path = u.Host+"."+base.Host, "/"
	}
	s.base, s.md5, s.client = *base, checksum == "md5", newClient(timeout)
	s.credentials = credentials.New(&chain{})
	return s, nil
}

// chain is the first source that has credentials. Unlike minio-go's, it fails where none has, and says why.
type chain struct{ credentials.Provider }

func (c *chain) IsExpired() bool { return c.Provider == nil || c.Provider.IsExpired() }

func (c *chain) RetrieveWithCredContext(cc *credentials.CredContext) (v credentials.Value, err error) {
	for _, p := range []credentials.Provider{&credentials.EnvAWS{}, &credentials.FileAWSCredentials{},
		&credentials.IAM{}} {
		if v, err = p.RetrieveWithCredContext(cc); err == nil && v.AccessKeyID != "" && v.SecretAccessKey != "" {
			c.Provider = p
			return v, nil
		}
	}
	return v, fmt.Errorf("no credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, in a file, or from a role: %w",
		cmp.Or(err, errors.New("they are empty")))
}

// newClient returns a client whose requests fail when no byte has moved for timeout.
func newClient(timeout time.Duration) *http.Client {
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := (&net.Dialer{Timeout: timeout}).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return impatient{conn, timeout}, nil
	}
	return &http.Client{ // a dialer turns HTTP/2 off, so a connection has one request at a time
		Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, DialContext: dial, DisableCompression: true,
			MaxIdleConnsPerHost: 16, IdleConnTimeout: timeout / 2, TLSClientConfig: &tls.Config{RootCAs: roots()}},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// roots returns the CAs of the system, or Mozilla's where it has none, as in the container image.
func roots() *x509.CertPool {
	pool := x509.NewCertPool()
	if system, err := x509.SystemCertPool(); err == nil && !system.Equal(pool) {
		return system
	}
	for root := range bundle.Roots() {
		if root.Constraint == nil { // the others are on their way out
			pool.AppendCertsFromPEM(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate}))
		}
	}
	return pool
}

// impatient is a connection that fails when it is stuck. A write also extends the wait for the answer.
type impatient struct {
	net.Conn
	timeout time.Duration
}

func (c impatient) Read(b []byte) (int, error) {
	c.SetDeadline(time.Now().Add(c.timeout))
	return c.Conn.Read(b)
}

func (c impatient) Write(b []byte) (int, error) {
	c.SetDeadline(time.Now().Add(c.timeout))
	return c.Conn.Write(b)
}

// request is one call of S3's API.
type request struct {
	method, name string // without a name, it is about the bucket
	query        url.Values
	header       http.Header
	body         []byte
	result       any  // receives the XML of the answer; may be nil
	stream       bool // the caller reads and closes the answer
}

// refusal is an error that the store has answered with.
type refusal struct {
	XMLName       xml.Name `xml:"Error"`
	Code, Message string
	status        int
}

func (r refusal) Error() string {
	return fmt.Sprintf("the store answers %d %.60s: %.300q", r.status, r.Code, r.Message)
}

// refusalOf returns the zero value for other errors.
func refusalOf(err error) refusal {
	r, _ := errors.AsType[refusal](err)
	return r
}

// do sends a request, and again after a failure that may pass.
func (s *s3) do(ctx context.Context, r request) (*http.Response, error) {
	keys, err := s.credentials.GetWithContext(&credentials.CredContext{Client: s.client, Context: ctx})
	if err != nil {
		return nil, cmp.Or(context.Cause(ctx), err)
	}
	for attempt := 1; ; attempt++ {
		answer, err := s.send(ctx, r, keys)
		passing := []int{0, 200, 408, 409, 429, 500, 502, 503, 504} // 0 is no answer, and 200 a late failure
		if err == nil || attempt == attempts || !slices.Contains(passing, refusalOf(err).status) {
			return answer, err
		}
		select {
		case <-time.After(time.Duration(attempt*attempt) * 50 * time.Millisecond):
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

func (s *s3) send(ctx context.Context, r request, keys credentials.Value) (*http.Response, error) {
	u := s.base
	if r.name != "" {
		u.Path += s.prefix + r.name
	}
	u.RawPath, u.RawQuery = s3utils.EncodePath(u.Path), s3utils.QueryEncode(r.query)
	out, err := http.NewRequestWithContext(ctx, r.method, u.String(), bytes.NewReader(r.body))
	if err != nil {
		return nil, err
	}
	maps.Copy(out.Header, r.header)
	out.Header.Set("X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD") // the signature covers the checksum
	answer, err := s.client.Do(signer.SignV4(*out, keys.AccessKeyID, keys.SecretAccessKey, keys.SessionToken, s.region))
	if err != nil {
		return nil, err
	}
	good := answer.StatusCode/100 == 2
	if good && r.stream {
		return answer, nil
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(io.LimitReader(answer.Body, answerBytes))
	if err != nil {
		return nil, err
	}
	refused := refusal{status: answer.StatusCode, Message: http.StatusText(answer.StatusCode)}
	if xml.Unmarshal(text, &refused) == nil || !good {
		if region := answer.Header.Get("X-Amz-Bucket-Region"); region != "" && region != s.region {
			refused.Message = "the bucket is in another region; add region=" + region + " to its URL"
		}
		return nil, refused
	}
	if r.result != nil {
		if err := xml.Unmarshal(text, r.result); err != nil {
			return nil, fmt.Errorf("the answer is not that of an S3 store: %w", err)
		}
	}
	return answer, nil
}
