package e2e

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// page requests a page of the broker with a certificate from its CA.
func (p *brokerProcess) page(name, path string) (int, string, error) {
	return p.pageAt(p.process().Ready.HTTPS, name, path)
}

func (p *brokerProcess) pageAt(address, name, path string) (int, string, error) {
	source, err := identity.OpenClient(identity.ClientOptions{CertFile: p.path(name + ".crt"),
		KeyFile: p.path(name + ".key"), CAFile: p.path("roots.crt")})
	if err != nil {
		return 0, "", err
	}

	transport := &http.Transport{TLSClientConfig: source.ConfigFor("localhost", identity.WebPort),
		ForceAttemptHTTP2: true}
	defer transport.CloseIdleConnections()

	answer, err := (&http.Client{Transport: transport}).Get("https://" + address + path)
	if err != nil {
		return 0, "", err
	}
	defer answer.Body.Close()

	text, err := io.ReadAll(answer.Body)
	return answer.StatusCode, string(text), err
}

// observerPolicy lets one client read metrics and another one publish.
const observerPolicy = `bindings:
  - identity: spiffe://site.example/client/observer
    allow:
      - {verbs: [observe]}
  - identity: spiffe://site.example/client/orders
    allow:
      - {verbs: [publish], topics: [">"]}
  - identity: spiffe://site.example/client/too-old
    require: {max_age: 1s}
    allow:
      - {verbs: [observe]}
`

// TestHTTPSChecksRolesAndRights requests each page as an observer, as a client without the right, as the node itself
// and as another node.
//
// Catalogue: T-14, T-15.
func TestHTTPSChecksRolesAndRights(t *testing.T) {
	suite.Need(t, suite.Check)
	s := newBrokerProcess(t)
	s.write("policy.yaml", []byte(observerPolicy))
	for _, name := range []string{"observer", "orders", "too-old"} {
		s.issue(ca.Request{Name: name})
	}

	s.issue(ca.Request{Name: "n2", Role: identity.RoleBroker, IPs: []net.IP{net.IPv4(127, 0, 0, 1)}})
	s.start()
	want := map[string][4]int{ // /metrics, /livez, /readyz, /else
		"observer": {200, 200, 200, 404},
		"orders":   {403, 403, 403, 404},
		"too-old":  {403, 403, 403, 404},
		"n1":       {403, 200, 200, 404},
		"n2":       {403, 403, 403, 404},
	}

	for name, codes := range want {
		for i, path := range []string{"/metrics", "/livez", "/readyz?verbose", "/else"} {
			code, text, err := s.page(name, path)
			if err != nil || code != codes[i] {
				t.Errorf("%s asks %s: %d, %v, want %d: %s", name, path, code, err, codes[i], text)
			}
		}
	}

	s.refusesStrangers(s.process().Ready.HTTPS, identity.ALPNHTTP, nil)
	s.refusesStrangers(s.process().Ready.Peer, identity.ALPNPeer, nil)
	s.refusesStrangers(s.process().Ready.Peer, identity.ALPNPeer, s.certificate("orders")) // of the same CA
}

// logLines collects a broker's log and lets tests wait for a line.
type logLines struct {
	mu    sync.Mutex
	added *sync.Cond
	text  bytes.Buffer // Guarded by mu.
}

func newLogLines() *logLines {
	l := &logLines{}
	l.added = sync.NewCond(&l.mu)
	return l
}

func (l *logLines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.added.Broadcast()
	return l.text.Write(p)
}

// wait returns the first line after byte from that contains all words, and its end.
func (l *logLines) wait(from int, words ...string) (line string, end int) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for {
		all := l.text.String()
		for at := from; ; {
			n := strings.IndexByte(all[at:], '\n')
			if n < 0 {
				break
			}
			line = all[at : at+n]
			at += n + 1
			if !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(line, w) }) {
				return line, at
			}
		}

		l.added.Wait()
	}
}

// TestRefusalsAreLogged tries connections that must be refused. Each leaves a JSON line with the reason and the claimed
// identity.
func TestRefusalsAreLogged(t *testing.T) {
	s := newBrokerProcess(t)
	lines := newLogLines()
	s.Log = lines
	s.issue(ca.Request{Name: "orders"})
	s.start()
	other, err := ca.New(siteTrustDomain)
	if err != nil {
		t.Fatal(err)
	}

	s.Authority = other
	s.issue(ca.Request{Name: "stranger"})
	for what, port := range map[string]struct{ message, address, alpn string }{
		"client": {`"msg":"handshake refused","remote"`, s.process().Ready.Client, identity.ALPNClient},
		"https":  {`"msg":"handshake refused","listener":"https"`, s.process().Ready.HTTPS, identity.ALPNHTTP},
	} {
		for reason, try := range map[string]func() error{
			"untrusted": func() error {
				return s.tryHandshake(port.address, tls.VersionTLS13, port.alpn,
					s.certificate("stranger"))
			},
			"no_certificate": func() error { return s.tryHandshake(port.address, tls.VersionTLS13, port.alpn, nil) },
			"alpn": func() error {
				return s.tryHandshake(port.address, tls.VersionTLS13, "other/1",
					s.certificate("orders"))
			},
			"version": func() error {
				return s.tryHandshake(port.address, tls.VersionTLS12, port.alpn,
					s.certificate("orders"))
			},
			"not_tls": func() error { return plain(port.address) },
		} {
			if err := try(); err == nil {
				t.Errorf("%s: %s got in", what, reason)
			}

			line, _ := lines.wait(0, port.message, `"reason":"`+reason+`"`)
			var fields struct{ Identity, Error, Remote, Level string }
			if err := json.Unmarshal([]byte(line), &fields); err != nil || fields.Error == "" || fields.Remote == "" ||
				fields.Level != "WARN" {
				t.Errorf("%s: %s: %v in %s", what, reason, err, line)
			}
			if want := "spiffe://site.example/client/stranger"; reason == "untrusted" && fields.Identity != want {
				t.Errorf("%s: identity %q, want %q", what, fields.Identity, want)
			}
		}
	}
}

// tryHandshake tries a handshake and waits until the broker has closed the connection.
func (p *brokerProcess) tryHandshake(address string, version uint16, alpn string, cert *tls.Certificate) error {
	conf := &tls.Config{InsecureSkipVerify: true, MaxVersion: version, NextProtos: []string{alpn}}
	conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		if cert == nil {
			return new(tls.Certificate), nil
		}
		return cert, nil
	}

	c, err := tls.Dial("tcp", address, conf)
	if err != nil {
		return err
	}
	defer c.Close()

	_, err = c.Read(make([]byte, 1))
	return err
}

// plain sends HTTP without TLS.
func plain(address string) error {
	c, err := net.Dial("tcp", address)
	if err != nil {
		return err
	}
	defer c.Close()
	io.WriteString(c, "GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n")
	answer, err := io.ReadAll(c)
	if err == nil && !bytes.Contains(answer, []byte("HTTP/1.1 200")) {
		err = errors.New("refused")
	}
	return err
}

// TestDeniedPagesAreLogged requests a page without the right, with a name that would break a log line.
func TestDeniedPagesAreLogged(t *testing.T) {
	s := newBrokerProcess(t)
	lines := newLogLines()
	s.Log = lines
	s.write("policy.yaml", []byte(observerPolicy))
	s.issue(ca.Request{Name: "orders"})
	s.start()
	if code, _, err := s.page("orders", "/metrics?a=%0Ab"); err != nil || code != http.StatusForbidden {
		t.Errorf("%d, %v", code, err)
	}

	line, _ := lines.wait(0, "https request denied")
	for _, want := range []string{`"identity":"spiffe://site.example/client/orders"`, `"path":"/metrics"`,
		`"reason":"no rule allows it`} {
		if !strings.Contains(line, want) {
			t.Errorf("no %s in %s", want, line)
		}
	}
}

// TestNodeMetricsAreClean runs promlint on all metrics of a node after it has done a bit of everything.
func TestNodeMetricsAreClean(t *testing.T) {
	s := newBrokerProcess(t)
	s.issue(ca.Request{Name: "observer"})
	s.start()
	c := s.dial("orders")
	if _, err := c.Publish(t.Context(), "orders", client.Record{Body: []byte("x")}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Topics().Get(t.Context(), "no.such"); !errors.Is(err, client.ErrNotFound) {
		t.Fatal(err)
	}

	s.refusesStrangers(s.process().Ready.Client, identity.ALPNClient, nil)
	_, text, err := s.page("observer", "/metrics")
	if err != nil {
		t.Fatal(err)
	}

	problems, err := promlint.New(strings.NewReader(text)).Lint()
	if err != nil {
		t.Fatal(err)
	}

	for _, p := range problems {
		t.Errorf("%s: %s", p.Metric, p.Text)
	}

	for _, want := range []string{`waxwing_errors_total{code="not_found"} 1`, "waxwing_tls_refused_total{",
		`waxwing_requests_total{kind="TOPIC_GET"} 1`, "go_goroutines ", "process_open_fds ", "waxwing_ready 1"} {
		if !strings.Contains(text, "\n"+want) {
			t.Errorf("no %s", want)
		}
	}
}

// TestPubDoesNotResolve: 'waxwing pub' sends its only record with HELLO, so it asks nothing before.
func TestPubDoesNotResolve(t *testing.T) {
	s := newBrokerProcess(t)
	s.issue(ca.Request{Name: "observer"})
	s.start()
	if _, err := s.dial("orders").Publish(t.Context(), "orders", client.Record{}); err != nil { // resolves it
		t.Fatal(err)
	}
	if words, err := s.program("orders", nil, "pub", "orders", "x"); err != nil ||
		!strings.Contains(words, "1 acknowledged") {
		t.Errorf("%q, %v", words, err)
	}

	_, text, err := s.page("observer", "/metrics")
	for _, want := range []string{`{kind="TOPIC_RESOLVE"} 1`, `{kind="PUBLISH"} 2`} {
		if !strings.Contains(text, "\nwaxwing_requests_total"+want+"\n") {
			t.Errorf("no requests %s; %v", want, err)
		}
	}
}

// TestMetricsAreDocumented compares docs/reference/metrics.md, which is generated from the source, with the metrics
// that a broker serves. It finds declarations that the generator misreads, and metrics that nothing registers.
func TestMetricsAreDocumented(t *testing.T) {
	s := newBrokerProcess(t)
	s.write("policy.yaml", []byte(observerPolicy))
	s.issue(ca.Request{Name: "observer"})
	s.start()
	s.dial("orders")
	_, text, err := s.page("observer", "/metrics")
	if err != nil {
		t.Fatal(err)
	}

	doc, err := os.ReadFile("../../docs/reference/metrics.md")
	if err != nil {
		t.Fatal(err)
	}

	served := map[string]bool{}
	for _, m := range regexp.MustCompile(`(?m)^# TYPE (waxwing_\w+) (\w+)`).FindAllStringSubmatch(text, -1) {
		served[m[1]] = true
		if !strings.Contains(string(doc), "| `"+m[1]+"` | "+m[2]+" |") {
			t.Errorf("the %s %s is served and not documented", m[2], m[1])
		}
	}

	lazy := map[string]bool{"waxwing_certificate_requests_total": true, "waxwing_memory_used_ratio": true,
		"waxwing_archive_age_seconds": true, "waxwing_archive_gap_end_seconds": true, "waxwing_archive_failing": true,
		"waxwing_cluster_divergent_segments": true, "waxwing_storage_checkpoint_bytes": true,
		"waxwing_raft_peer_contact_seconds": true, "waxwing_raft_peer_lag_entries": true} // of a leader with others
	lazy["waxwing_oidc_key_fetches_total"] = true // of an issuing node
	lazy["waxwing_group_settle_seconds"] = true   // of a group that is in use
	lazy["waxwing_queue_full_ratio"] = true       // of a queue with a limit

	for _, m := range regexp.MustCompile("`(waxwing_\\w+)").FindAllStringSubmatch(string(doc), -1) {
		if !served[m[1]] && !lazy[m[1]] && !strings.HasPrefix(m[1], "waxwing_tier_") { // see TestTierIsShown
			t.Errorf("%s is documented and not served", m[1])
		}
	}

	// Prometheus does not see the first increase of a counter that appears with it.
	limits, err := os.ReadFile("../../docs/internals/limits.md")
	if err != nil {
		t.Fatal(err)
	}

	for _, m := range regexp.MustCompile(`\| .limit_reached. (\w+)`).FindAllStringSubmatch(string(limits), -1) {
		if !strings.Contains(text, `waxwing_limit_reached_total{limit="`+m[1]+`"} 0`) {
			t.Errorf("the counter of the limit %s does not start at 0; add it to countedLimits", m[1])
		}
	}

	if len(served) < 10 {
		t.Error(fmt.Sprint("only ", len(served), " metrics served"))
	}
}

// certificate loads a certificate of the test's CA.
func (p *brokerProcess) certificate(name string) *tls.Certificate {
	p.t.Helper()
	c, err := identity.LoadPair(p.path(name+".crt"), p.path(name+".key"))
	if err != nil {
		p.t.Fatal(err)
	}
	return c
}

// refusesStrangers checks that a port refuses a certificate (nil = none).
func (p *brokerProcess) refusesStrangers(address, alpn string, cert *tls.Certificate) {
	p.t.Helper()
	conf := &tls.Config{InsecureSkipVerify: true, NextProtos: []string{alpn}}
	if cert != nil {
		conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert, nil }
	}

	c, err := tls.Dial("tcp", address, conf)
	if err == nil { // TLS 1.3: the client completes the handshake before the server has verified its certificate
		defer c.Close()
		_, err = c.Read(make([]byte, 1))
	}

	var alert *net.OpError
	if !errors.As(err, &alert) || alert.Op != "remote error" {
		p.t.Errorf("%s with %s: %v, want a TLS alert", address, alpn, err)
	}
}
