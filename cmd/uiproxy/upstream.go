package uiproxy

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
)

const dialTimeout = 10 * time.Second

// upstreamIdleTimeout is when the proxy closes an unused connection to a broker. It must do so before the broker does,
// or a request could meet the closing. Brokers before 0.3.0 close after a minute.
const upstreamIdleTimeout = 50 * time.Second

// Errors of Open wrap these.
var (
	ErrUnreachable = errors.New("no broker answers")
	ErrRefused     = errors.New("the broker refuses the connection")
)

// upstream is the connection to the brokers.
type upstream struct {
	options   Options
	transport *http.Transport
}

func newUpstream(o Options) *upstream {
	u := &upstream{options: o}
	u.transport = &http.Transport{DialTLSContext: u.dial, ForceAttemptHTTP2: true, IdleConnTimeout: upstreamIdleTimeout,
		HTTP2: &http.HTTP2Config{SendPingTimeout: dialTimeout}}
	return u
}

// dial connects to the first broker that answers.
func (u *upstream) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	var errs []error
	for _, address := range u.options.Brokers {
		host, _, _ := net.SplitHostPort(address) // dialling reports a bad address
		dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: dialTimeout},
			Config: u.options.Identity.ConfigFor(host, identity.WebPort)}
		conn, err := dialer.DialContext(ctx, "tcp", address)
		if err == nil {
			return conn, nil
		}
		errs = append(errs, err)
	}

	return nil, fmt.Errorf("%w: %w", ErrUnreachable, errors.Join(errs...))
}

// rewrite addresses a request to the broker, which must see neither the secret nor the cookies of other local programs.
func (u *upstream) rewrite(r *httputil.ProxyRequest) {
	r.Out.URL.Scheme = "https"
	r.Out.URL.Host = u.options.Brokers[0] // dial ignores this address, and tries all brokers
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

	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+u.options.Brokers[0]+"/", nil)
	if err != nil {
		return err
	}

	answer, err := u.transport.RoundTrip(r)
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
