package uiproxy

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"strings"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
)

const dialTimeout = 10 * time.Second

// upstreamIdleTimeout is when the proxy closes an unused connection to a broker. It must do so before the broker does,
// or a request could meet the closing. Brokers before 0.3.0 close after a minute.
const upstreamIdleTimeout = 50 * time.Second

// Errors of Open wrap these.
var (
	ErrUnreachable = errors.New("no broker responds")
	ErrRefused     = errors.New("the broker refuses the connection")
)

// upstream is the connection to the brokers.
type upstream struct {
	options   Options
	transport *http.Transport
	current   atomic.Int64 // the index of the broker that has responded last
}

func newUpstream(o Options) *upstream {
	u := &upstream{options: o}
	u.transport = &http.Transport{DialTLSContext: u.dial, ForceAttemptHTTP2: true, IdleConnTimeout: upstreamIdleTimeout,
		HTTP2: &http.HTTP2Config{SendPingTimeout: dialTimeout}}
	return u
}

func (u *upstream) dial(ctx context.Context, network, address string) (net.Conn, error) {
	host, _, _ := net.SplitHostPort(address) // dialling reports a bad address
	dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: dialTimeout},
		Config: u.options.Identity.ConfigFor(host, identity.WebPort)}
	conn, err := dialer.DialContext(ctx, network, address)
	if err != nil {
		return nil, dialError{err}
	}
	return conn, nil
}

// dialError means that no request was sent.
type dialError struct{ error }

func (e dialError) Unwrap() error { return e.error }

// RoundTrip sends a request to the first broker that takes a connection, starting with the last one that did. The
// request names that broker as its host, because pages put the host into the commands that they offer.
func (u *upstream) RoundTrip(r *http.Request) (*http.Response, error) {
	// The proxy's server closes the body once the response begins. If the transport were still reading it then, if only to
	// see its end, it would reset the stream and cut the response off.
	body, err := readAll(r.Body)
	if err != nil {
		return nil, fmt.Errorf("read the request: %w", err)
	}

	var errs []error
	first := int(u.current.Load())
	for turn := range u.options.Brokers {
		i := (first + turn) % len(u.options.Brokers)
		out := r.Clone(r.Context())
		out.URL.Host = u.options.Brokers[i]
		out.Body = http.NoBody
		if len(body) > 0 {
			out.Body = io.NopCloser(bytes.NewReader(body))
		}

		response, err := u.transport.RoundTrip(out)
		if _, notSent := errors.AsType[dialError](err); !notSent {
			u.current.Store(int64(i))
			return response, err
		}
		errs = append(errs, err)
	}

	return nil, fmt.Errorf("%w: %w", ErrUnreachable, errors.Join(errs...))
}

// bodyBytesMax limits a request or a page in the proxy's memory. Forms and pages are far smaller.
const bodyBytesMax = 64 << 20

// readAll reads and closes a body, which may be nil.
func readAll(body io.ReadCloser) ([]byte, error) {
	if body == nil {
		return nil, nil
	}
	defer body.Close()
	return io.ReadAll(http.MaxBytesReader(nil, body, bodyBytesMax))
}

// completePage reads a whole page before the browser gets any of it. A browser shows a page that was cut off without an
// error, even if it ends in the middle of the policy's editor.
func completePage(response *http.Response) error {
	if !strings.HasPrefix(response.Header.Get("Content-Type"), "text/html") {
		return nil
	}

	page, err := readAll(response.Body)
	response.Body = io.NopCloser(bytes.NewReader(page))
	return err
}

// rewrite addresses a request to the broker, which must see neither the secret nor the cookies of other local programs.
func (u *upstream) rewrite(r *httputil.ProxyRequest) {
	r.Out.URL.Scheme = "https"
	r.Out.Host = ""
	for _, name := range []string{"Referer", "Origin", "Cookie", "Authorization"} {
		r.Out.Header.Del(name)
	}
}

// check requests the start page, to find out whether a broker accepts the certificate. A broker that is not ready
// passes the check, because its page explains the problem.
func (u *upstream) check(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "https:///", nil) // RoundTrip chooses the host.
	if err != nil {
		return err
	}

	answer, err := u.RoundTrip(r)
	if errors.Is(err, ErrUnreachable) || err != nil && ctx.Err() != nil {
		return err
	}
	if err != nil {
		// In TLS 1.3 the client finishes its handshake before the broker checks the certificate. So a refusal shows up
		// as an error after a successful dial.
		return fmt.Errorf("%w: %w", ErrRefused, err)
	}
	defer answer.Body.Close()

	if answer.StatusCode != http.StatusForbidden {
		return nil
	}

	var problem struct{ Detail string }
	if err := json.NewDecoder(io.LimitReader(answer.Body, 64<<10)).Decode(&problem); err != nil {
		return ErrRefused
	}
	return fmt.Errorf("%w: %s", ErrRefused, identity.Printable(problem.Detail, 512))
}
