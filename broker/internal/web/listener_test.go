package web_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/broker"
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/broker/internal/web"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/guard"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/memnet"
)

// testServer is a server on an in-memory network in a synctest bubble.
type testServer struct {
	t       *testing.T
	pki     *identitytest.PKI
	network *memnet.Network
	log     bytes.Buffer // read it only when no goroutine runs
	unknown atomic.Bool  // whether the policy is unknown
}

const surfaceAddress = "n1.test:7422"

func newTestServer(t *testing.T, checks ...web.Check) *testServer {
	s := &testServer{t: t, pki: identitytest.New(t), network: new(memnet.Network)}
	p, err := policy.Compile([]byte("bindings:\n  - {identity: spiffe://test.example/client/ops, allow: [{verbs: "+
		"[observe]}]}\n"), 1)
	if err != nil {
		t.Fatal(err)
	}

	l, err := s.network.Listen(surfaceAddress)
	if err != nil {
		t.Fatal(err)
	}

	limits := session.DefaultLimits()
	limits.HandshakesAtOnce = 32
	monitors := func(*identity.Peer) (*policy.Policy, *apierror.Error) {
		if s.unknown.Load() {
			return nil, apierror.New(protocol.CodeNoQuorum, "the node is starting")
		}
		return p, nil
	}

	server := web.New(web.Options{NodeID: "n1", Identity: s.pki.Source("n1"), Monitors: monitors,
		Broker: func() *broker.Server { return nil }, Limits: limits, Checks: checks,
		Gatherer: prometheus.NewRegistry(), Logger: slog.New(slog.NewJSONHandler(&s.log, nil))})
	done := make(chan error, 1)
	go func() { done <- server.Serve(context.Background(), l) }()
	t.Cleanup(func() {
		if err := server.Shutdown(context.Background()); err != nil {
			t.Error(err)
		}
		if err := <-done; err != nil {
			t.Error(err)
		}
	})

	return s
}

func (s *testServer) dial() net.Conn {
	s.t.Helper()
	c, err := s.network.DialContext(s.t.Context(), "tcp", surfaceAddress)
	if err != nil {
		s.t.Fatal(err)
	}
	return c
}

// live requests /livez as a client.
func (s *testServer) live(name string) (int, error) {
	return s.liveAs(s.pki.Client(name).TLS())
}

func (s *testServer) liveAs(cert tls.Certificate) (int, error) {
	transport := &http.Transport{DialTLSContext: func(context.Context, string, string) (net.Conn, error) {
		c := tls.Client(s.dial(), &tls.Config{RootCAs: s.pki.Roots(), ServerName: "localhost",
			NextProtos: []string{identity.ALPNHTTP}, Certificates: []tls.Certificate{cert}})
		return c, c.Handshake()
	}}
	defer transport.CloseIdleConnections()

	answer, err := (&http.Client{Transport: transport}).Get("https://" + surfaceAddress + "/livez")
	if err != nil {
		return 0, err
	}
	defer answer.Body.Close()

	_, err = io.Copy(io.Discard, answer.Body)
	return answer.StatusCode, err
}

// TestStalledCallersDelayNoHealthCheck fills all handshake slots. A health check is answered at once nevertheless, and
// the deadline ends the stalled ones.
//
// Catalogue: T-13.
func TestStalledCallersDelayNoHealthCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t)
		if code, err := s.live("ops"); code != 200 || err != nil {
			t.Fatal(code, err)
		}

		synctest.Wait() // the handshake has released its slot
		start := time.Now()
		var stalled []net.Conn
		for range 32 {
			stalled = append(stalled, s.dial())
		}

		synctest.Wait()
		if code, err := s.live("ops"); code != 200 || err != nil || time.Since(start) > 0 {
			t.Errorf("among them: %d, %v, after %v", code, err, time.Since(start))
		}

		for _, c := range stalled {
			if n, _ := c.Read(make([]byte, 1)); n > 0 {
				t.Error("a stalled handshake got bytes")
			}
			c.Close()
		}

		if held := time.Since(start); held != 5*time.Second {
			t.Errorf("held for %v, want 5 s", held)
		}

		synctest.Wait()
		if code, err := s.live("ops"); code != 200 || err != nil {
			t.Errorf("after them: %d, %v", code, err)
		}
	})
}

// TestRefusalsAreBounded sends many requests without the right. Each is refused, and the log keeps its limit per
// second.
func TestRefusalsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t)
		for range 50 {
			if code, err := s.live("somebody"); code != 403 || err != nil {
				t.Fatal(code, err)
			}
		}

		time.Sleep(time.Second)
		s.live("somebody")
		synctest.Wait()
		if lines := strings.Count(s.log.String(), "https request denied"); lines != 21 ||
			!strings.Contains(s.log.String(), `"suppressed":30`) {
			t.Errorf("%d lines of 51 refusals: %s", lines, s.log.String())
		}
	})
}

// TestPolicyUnknown: until the node knows the policy, it only answers itself.
func TestPolicyUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t)
		s.unknown.Store(true)
		for who, c := range map[string]struct {
			cert tls.Certificate
			want int
		}{"the node": {s.pki.Broker("n1").TLS(), 200}, "another node": {s.pki.Broker("n2").TLS(), 403},
			"a client": {s.pki.Client("ops").TLS(), 503}} {
			if code, err := s.liveAs(c.cert); code != c.want || err != nil {
				t.Errorf("%s: %d, %v, want %d", who, code, err, c.want)
			}
		}

		s.unknown.Store(false)
		if code, err := s.live("ops"); code != 200 || err != nil {
			t.Errorf("with a policy: %d, %v", code, err)
		}
	})
}

func TestPanicOfAHandlerIsReported(t *testing.T) {
	var stack string
	stop := guard.Observe(func(p *guard.PanicError) { stack = p.Stack })
	defer stop()

	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, web.Check{Func: func(context.Context) error { panic(guard.Injected) }})
		conn := tls.Client(s.dial(), &tls.Config{RootCAs: s.pki.Roots(), ServerName: "localhost",
			Certificates: []tls.Certificate{s.pki.Client("ops").TLS()}})
		defer conn.Close()
		io.WriteString(conn, "GET /readyz HTTP/1.1\r\nHost: x\r\n\r\n")
		answer, _ := io.ReadAll(conn)
		synctest.Wait()
		if len(answer) > 0 || !strings.Contains(stack, t.Name()) {
			t.Errorf("the answer is %q, and the stack %q", answer, stack)
		}
	})
}
