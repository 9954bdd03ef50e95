package bucket

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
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

	"github.com/waxwing-mq/waxwing/internal/progress"
	"github.com/waxwing-mq/waxwing/internal/publicroots"
	"github.com/waxwing-mq/waxwing/internal/units"
)

// globalHost stands for Amazon's endpoint in the bucket's region, with which minio-go replaces it.
const globalHost = "s3.amazonaws.com"

// openS3 makes a client from an s3:// URL, whose parameters Open describes. It replaces the errors of the parsers with
// its own, because those could quote a secret in the URL.
func openS3(u *url.URL) (*s3, error) {
	query, err := url.ParseQuery(u.RawQuery)

	// take removes each parameter that it reads, so any that remain are unknown.
	take := func(key string, defaults ...string) string {
		defer query.Del(key)
		return cmp.Or(query.Get(key), cmp.Or(defaults...))
	}

	s := &s3{bucket: u.Host, prefix: strings.Trim(u.Path, "/"), region: take("region")}
	endpoint := take("endpoint", os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL"),
		"https://"+globalHost)
	styles := map[string]minio.BucketLookupType{"": minio.BucketLookupAuto, "path": minio.BucketLookupPath,
		"host": minio.BucketLookupDNS}
	style, styleOK := styles[take("style")]
	checksum := take("checksum", "crc32c")
	timeout, timeoutErr := units.ParseDuration(take("timeout", "10s"))
	base, baseErr := url.Parse(strings.TrimSuffix(endpoint, "/"))
	// The endpoint must be only a scheme and a host, without credentials, path or query.
	endpointOK := baseErr == nil && base.Host != "" && slices.Contains([]string{"https", "http"}, base.Scheme) &&
		base.String() == base.Scheme+"://"+base.Host

	switch {
	case err != nil || len(query) > 0:
		return nil, errors.New("its only parameters are endpoint, region, style, checksum and timeout")
	case s3utils.CheckValidBucketNameStrict(u.Host) != nil:
		return nil, errors.New(
			"a bucket's name has 3 to 63 lower-case letters, digits, dots or hyphens; name a server with ?endpoint=https://HOST")
	case s.prefix != "" && !validName(s.prefix):
		return nil, errors.New("a part of the prefix is empty or begins with a dot; give a path without '//' or '/.'")
	case !endpointOK:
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

	// minio-go takes the name of Amazon's accelerated endpoint for a region.
	if s.region == "" && !strings.HasPrefix(base.Host, "s3-accelerate.") {
		s.region = s3utils.GetRegionFromURL(*base)
	}
	s.region = cmp.Or(s.region, os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION"), "us-east-1")

	s.md5 = checksum == "md5"
	s.client, err = minio.NewCore(base.Host, &minio.Options{Secure: base.Scheme == "https", Region: s.region,
		BucketLookup: style, Creds: credentials.New(&credentialChain{region: s.region}), MaxRetries: 3,
		Transport: listValidator{retentionRewriter{progressReporter{newTransport(timeout)}}}})
	if err != nil {
		return nil, errors.New("the endpoint's host is neither a name nor an address; write https://HOST:PORT")
	}

	// minio-go replaces each of Amazon's hosts with one from its own table, unless it is given as the accelerated one.
	// That is refused for a bucket with dots, which then at least gets the right kind of host.
	s.client.SetS3EnableDualstack(strings.Contains(base.Host, ".dualstack."))
	if base.Hostname() != globalHost && !strings.Contains(s.bucket, ".") {
		s.client.SetS3TransferAccelerate(base.Host)
	}
	return s, nil
}

// newTransport returns a transport whose requests fail when no byte has moved for timeout.
func newTransport(timeout time.Duration) *http.Transport {
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := (&net.Dialer{Timeout: timeout}).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}

		c := &progress.Conn{Conn: conn}
		c.SetReadTimeout(timeout)
		c.SetWriteTimeout(timeout)
		return c, nil
	}

	// A custom dialer turns HTTP/2 off, so a connection and its deadline serve one request at a time. Idle connections are
	// closed before that deadline can hit them.
	return &http.Transport{Proxy: http.ProxyFromEnvironment, DialContext: dial, DisableCompression: true,
		MaxIdleConnsPerHost: 64, IdleConnTimeout: timeout / 2, TLSClientConfig: &tls.Config{RootCAs: publicroots.Pool()}}
}

// listValidator refuses an answer to a list request that is not an S3 listing, such as the page of a proxy. minio-go
// would take it for the end of the list.
type listValidator struct{ http.RoundTripper }

func (v listValidator) RoundTrip(request *http.Request) (*http.Response, error) {
	answer, err := v.RoundTripper.RoundTrip(request)
	if err != nil || answer.StatusCode != http.StatusOK || !request.URL.Query().Has("list-type") {
		return answer, err
	}

	body := bufio.NewReader(answer.Body)
	head, err := body.Peek(512)
	if err != nil && err != io.EOF {
		return nil, errors.Join(err, answer.Body.Close())
	}
	if !bytes.Contains(head, []byte("ListBucketResult")) {
		return nil, errors.Join(errors.New("the response is not that of an S3 store"), answer.Body.Close())
	}
	answer.Body = readCloser{body, answer.Body}
	return answer, nil
}

// retentionRewriter renames the XML element in which versitygw reports an object's retention. minio-go knows only
// Amazon's name for it.
type retentionRewriter struct{ http.RoundTripper }

func (r retentionRewriter) RoundTrip(request *http.Request) (*http.Response, error) {
	answer, err := r.RoundTripper.RoundTrip(request)
	if err != nil || answer.StatusCode != http.StatusOK || !request.URL.Query().Has("retention") {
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

// progressReporter notes the bytes of requests and responses as progress of their context. The caller of Put cannot see
// that itself, because a whole part is buffered before it is sent.
type progressReporter struct{ http.RoundTripper }

func (p progressReporter) RoundTrip(request *http.Request) (*http.Response, error) {
	ctx := request.Context()
	if request.Body != nil && request.Body != http.NoBody {
		request = request.Clone(ctx)
		request.Body = readCloser{reader(ctx, request.Body, -1), request.Body}
	}

	answer, err := p.RoundTripper.RoundTrip(request)
	if err == nil && answer.StatusCode < http.StatusMultipleChoices {
		answer.Body = readCloser{reader(ctx, answer.Body, -1), answer.Body}
	}
	return answer, err
}
