package bucket

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"
	"golang.org/x/crypto/x509roots/fallback/bundle"

	"github.com/waxwing-mq/waxwing/internal/units"
)

func openS3(u *url.URL) (*s3, error) {
	query, err := url.ParseQuery(u.RawQuery)
	take := func(key string, defaults ...string) string {
		defer query.Del(key)
		return cmp.Or(query.Get(key), cmp.Or(defaults...))
	}

	s := &s3{bucket: u.Host, prefix: strings.Trim(u.Path, "/"),
		region: take("region", os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION"), "us-east-1")}
	endpoint := take("endpoint", os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL"),
		"https://s3.amazonaws.com") // minio-go turns this one into that of the region
	styles := map[string]minio.BucketLookupType{"": minio.BucketLookupAuto, "path": minio.BucketLookupPath,
		"host": minio.BucketLookupDNS}
	style, styleOK := styles[take("style")]
	checksum := take("checksum", "crc32c")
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
	case !styleOK:
		return nil, errors.New("style must be path or host")
	case checksum != "crc32c" && checksum != "md5":
		return nil, errors.New("checksum must be crc32c or md5")
	case timeoutErr != nil || timeout <= 0:
		return nil, errors.New("timeout must be a duration such as 30s")
	}

	if s.prefix != "" {
		s.prefix += "/"
	}

	s.md5 = checksum == "md5"
	s.client, err = minio.NewCore(base.Host, &minio.Options{Secure: base.Scheme == "https", Region: s.region,
		BucketLookup: style, Creds: credentials.New(&chain{}), MaxRetries: 3,
		Transport: realLists{readableLocks{newTransport(timeout)}}})
	if err != nil {
		return nil, errors.New("the endpoint's host is neither a name nor an address")
	}

	s.client.SetS3EnableDualstack(false) // private networks often reach only the usual address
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

// newTransport returns a transport whose requests fail when no byte has moved for timeout.
func newTransport(timeout time.Duration) *http.Transport {
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := (&net.Dialer{Timeout: timeout}).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return impatient{conn, timeout}, nil
	}
	// A dialer turns HTTP/2 off, so a connection has one request at a time.
	return &http.Transport{Proxy: http.ProxyFromEnvironment, DialContext: dial, DisableCompression: true,
		MaxIdleConnsPerHost: 64, IdleConnTimeout: timeout / 2, TLSClientConfig: &tls.Config{RootCAs: roots()}}
}

// realLists refuses a list that is none, such as the page of a proxy. minio-go would take it for the list's end.
type realLists struct{ http.RoundTripper }

func (l realLists) RoundTrip(r *http.Request) (*http.Response, error) {
	answer, err := l.RoundTripper.RoundTrip(r)
	if err != nil || answer.StatusCode != http.StatusOK || !r.URL.Query().Has("list-type") {
		return answer, err
	}
	body := bufio.NewReader(answer.Body)
	if head, _ := body.Peek(512); !bytes.Contains(head, []byte("ListBucketResult")) {
		return nil, errors.Join(errors.New("the answer is not that of an S3 store"), answer.Body.Close())
	}
	answer.Body = readCloser{body, answer.Body}
	return answer, nil
}

// readableLocks renames the element in which versitygw tells an object's lock. minio-go knows only Amazon's name.
type readableLocks struct{ http.RoundTripper }

func (l readableLocks) RoundTrip(r *http.Request) (*http.Response, error) {
	answer, err := l.RoundTripper.RoundTrip(r)
	if err != nil || answer.StatusCode != http.StatusOK || !r.URL.Query().Has("retention") {
		return answer, err
	}

	text, err := io.ReadAll(io.LimitReader(answer.Body, 64<<10))
	if err = errors.Join(err, answer.Body.Close()); err != nil {
		return nil, err
	}

	text = bytes.ReplaceAll(text, []byte("ObjectLockRetention"), []byte("Retention"))
	answer.Body = io.NopCloser(bytes.NewReader(text))
	answer.ContentLength = int64(len(text))
	return answer, nil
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

func (i impatient) Read(b []byte) (int, error) {
	i.SetDeadline(time.Now().Add(i.timeout))
	return i.Conn.Read(b)
}

func (i impatient) Write(b []byte) (int, error) {
	i.SetDeadline(time.Now().Add(i.timeout))
	return i.Conn.Write(b)
}
