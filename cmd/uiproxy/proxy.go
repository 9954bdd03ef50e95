package uiproxy

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// Options say where a proxy listens and forwards to.
type Options struct {
	Port     int      // the port on 127.0.0.1; 0 chooses a free one
	Bind     string   // an optional IP address to listen on instead; 127.0.0.1:Port must be forwarded to it
	Brokers  []string // HOST:PORT of their HTTPS listeners, at least one; the first that answers is used
	Identity *identity.ClientSource
	Errors   io.Writer // gets a line for each response that was cut off; may be nil
}

// Proxy is a local proxy. Make one with Open, and call Run.
type Proxy struct {
	listener net.Listener
	upstream *upstream
	secret   string
	oneTime  string      // a second secret, which can be exchanged for the first one once
	used     atomic.Bool // oneTime has been exchanged
}

// Open checks that a broker accepts the certificate, and starts to listen.
func Open(ctx context.Context, o Options) (_ *Proxy, err error) {
	p := &Proxy{upstream: newUpstream(o), secret: rand.Text(), oneTime: rand.Text()}
	if err = p.upstream.check(ctx); err == nil {
		p.listener, err = net.Listen("tcp", net.JoinHostPort(cmp.Or(o.Bind, loopback), strconv.Itoa(o.Port)))
	}
	if err != nil {
		p.upstream.transport.CloseIdleConnections()
		return nil, fmt.Errorf("open proxy: %w", err)
	}
	return p, nil
}

const loopback = "127.0.0.1"

// host returns the only Host that browsers may use. It is the loopback address even with Options.Bind, because the
// secret must not cross a network in plain text.
func (p *Proxy) host() string {
	_, port, _ := net.SplitHostPort(p.listener.Addr().String()) // A listener's address always has a port.
	return net.JoinHostPort(loopback, port)
}

func (p *Proxy) origin() string { return "http://" + p.host() }

// URL is the address of the page. It contains the secret.
func (p *Proxy) URL() string { return p.origin() + "/" + p.secret + "/" }

// OneTimeURL redirects to URL once. It is for the command line of a browser, which other users of the machine can see.
func (p *Proxy) OneTimeURL() string { return p.origin() + "/" + p.oneTime }

// Run serves until ctx ends. New connections to a broker use a certificate that was renewed meanwhile.
func (p *Proxy) Run(ctx context.Context) error {
	stopReloading := tick.Start(ctx, func(ctx context.Context) { _ = p.upstream.options.Identity.Run(ctx, nil) })
	defer stopReloading()
	defer p.upstream.transport.CloseIdleConnections()

	server := p.newServer()
	defer context.AfterFunc(ctx, func() { server.Close() })()

	if err := server.Serve(p.listener); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve proxy: %w", err)
	}
	return nil
}

// idleTimeout is how long a browser's connection may wait for its first or next request. Browsers close theirs after
// up to 300 s. If the proxy closed first, it could lose a form that is just being sent.
const idleTimeout = 617 * time.Second

func (p *Proxy) newServer() *http.Server {
	forward := &httputil.ReverseProxy{Transport: p.upstream, Rewrite: p.upstream.rewrite, ModifyResponse: completePage,
		ErrorLog: log.New(cmp.Or(p.upstream.options.Errors, io.Discard), "proxy: ", 0),
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			http.Error(w, fmt.Sprintf("no response from the broker; the outcome of a change is unknown; "+
				"reload this page to send your form again: %v", err),
				http.StatusBadGateway)
		}}

	return &http.Server{Handler: p.guard(http.StripPrefix("/"+p.secret, forward)),
		ReadHeaderTimeout: idleTimeout, IdleTimeout: idleTimeout, MaxHeaderBytes: 64 << 10}
}

// guard passes on only the requests that meet the conditions in the package comment.
func (p *Proxy) guard(next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		first, _, hasSlash := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
		switch {
		case r.Host != p.host():
			http.Error(w, "wrong host; open the address that waxwing ui has printed", http.StatusForbidden)
		case p.isCrossOrigin(r.Header):
			http.Error(w, "other sites may not use this proxy; paste its address into a new tab", http.StatusForbidden)
		case equal(first, p.secret) && hasSlash:
			next.ServeHTTP(w, r)
		case equal(first, p.secret), equal(first, p.oneTime) && !p.used.Swap(true):
			// The page's links are relative, so even the right secret needs a redirect if the slash after it is missing.
			http.Redirect(w, r, p.URL(), http.StatusSeeOther)
		default:
			http.Error(w, "the secret in this address is wrong or already used; open the address that waxwing ui has printed",
				http.StatusForbidden)
		}
	}
}

func (p *Proxy) isCrossOrigin(h http.Header) bool {
	return !slices.Contains([]string{"", "none", "same-origin"}, h.Get("Sec-Fetch-Site")) ||
		!slices.Contains([]string{"", p.origin()}, h.Get("Origin"))
}

func equal(a, b string) bool { return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1 }
