package integration

import (
	"bytes"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/memnet"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestOpenHandshakesAreLimited stalls as many handshakes as may be under way: one more is rejected at once, clients
// that are connected and other ports go on, and the slots are free again after the deadline.
//
// Catalogue: O-01.
func TestOpenHandshakesAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, network := inBubble(t, func(l *session.Limits) { l.HandshakesAtOnce = 4 })
		good := n.Dial(t, "good")
		start := time.Now()
		var stalled []net.Conn
		for range 4 {
			synctest.Wait() // finished handshakes have freed their slots
			c := dialSilent(t, network)
			tls.Client(deaf{c}, n.PKI.ClientConfig(n.PKI.Client("stalls"), identity.ALPNClient)).Handshake()
			stalled = append(stalled, c)
		}

		synctest.Wait()
		raw, _ := net.Pipe()
		if other := n.Broker.AdmitHandshake(raw, identity.WebPort); other == nil || other.Release() {
			t.Error("the HTTPS port has no room")
		}

		fifth := dialSilent(t, network)
		if got, err := io.ReadAll(fifth); len(got) > 0 || time.Since(start) > 0 {
			t.Errorf("one more: %q, %v after %v", got, err, time.Since(start))
		}
		if m := good.Publish("t", 0, "x"); m.Kind() != protocol.KindPublished {
			t.Errorf("a connected client: %#v", m)
		}

		for _, c := range stalled { // the deadline ends them
			io.Copy(io.Discard, c)
		}

		if held := time.Since(start); held != 5*time.Second {
			t.Errorf("the stalled ones were held for %v", held)
		}

		synctest.Wait()
		n.Dial(t, "late")
	})
}

// deaf is a connection on which a TLS client sends its first message, and then gives up without a word.
type deaf struct{ net.Conn }

func (deaf) Read([]byte) (int, error) { return 0, io.EOF }

// TestSilentConnectionsMakeRoom fills every slot with silent connections. A client that connects then is served, and
// the longest-silent connection is evicted.
//
// Catalogue: O-01.
func TestSilentConnectionsMakeRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, network := inBubble(t, func(l *session.Limits) { l.HandshakesAtOnce = 4 })
		var silent []net.Conn
		for range 4 {
			silent = append(silent, dialSilent(t, network))
			synctest.Wait()
			time.Sleep(time.Millisecond)
		}

		start := time.Now()
		if m := n.Dial(t, "good").Publish("t", 0, "x"); m.Kind() != protocol.KindPublished || time.Since(start) > 0 {
			t.Errorf("%#v after %v", m, time.Since(start))
		}
		if _, err := io.ReadAll(silent[0]); err != nil || time.Since(start) > 0 {
			t.Errorf("the first silent one ended with %v after %v", err, time.Since(start))
		}
		synctest.Wait() // The evicted connection's goroutine counts it after it was closed.
		if counted(t, n, "waxwing_refused_total", "limit_handshakes_at_once") != 1 {
			t.Error("the metric did not count it")
		}

		if _, err := io.ReadAll(silent[1]); err != nil || time.Since(start) < 3*time.Second {
			t.Errorf("the second silent one ended with %v after %v", err, time.Since(start))
		}
	})
}

// TestWaitForASlotDoesNotEndAHandshake holds up handshakes for longer than a client may take for one: they wait, and
// then go on, because it was not the client that was slow.
//
// Catalogue: O-02.
func TestWaitForASlotDoesNotEndAHandshake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _ := inBubble(t, func(*session.Limits) {})
		good, conf := n.Dial(t, "good"), n.PKI.ClientConfig(n.PKI.Client("waits"), identity.ALPNClient)
		release := takeHandshakeSlots(n.Broker)
		var waiting sync.WaitGroup
		start := time.Now()

		for range 10 {
			waiting.Go(func() {
				r, err := n.TryConnect(t, conf)
				if err != nil || time.Since(start) != 10*time.Second {
					t.Errorf("%v after %v", err, time.Since(start))
					return
				}
				r.Hello()
			})
		}

		time.Sleep(10 * time.Second)
		if m := good.Publish("t", 0, "x"); m.Kind() != protocol.KindPublished {
			t.Errorf("a connected client: %#v", m)
		}

		release()
		waiting.Wait()
	})
}

// dialSilent connects and sends nothing.
func dialSilent(t *testing.T, network *memnet.Network) net.Conn {
	t.Helper()
	c, err := network.DialContext(t.Context(), "tcp", bubbleAddress)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// TestHandshakeRateIsLimited exceeds the handshake rate: the excess is rejected and counted.
//
// Catalogue: O-01.
func TestHandshakeRateIsLimited(t *testing.T) {
	n := limited(t, func(l *session.Limits) { l.HandshakesPerSecond = 1 })
	conf := n.PKI.ClientConfig(n.PKI.Client("c"), identity.ALPNClient)
	for range 1000 {
		c, err := tls.Dial("tcp", n.Addr, conf)
		if err != nil {
			break
		}
		c.Close()
	}

	const reason = "limit_handshakes_per_second"
	if counted(t, n, "waxwing_refused_total", reason) == 0 {
		t.Errorf("waxwing_refused_total{reason=%q} did not count", reason)
	}
}

// TestStoppedReaderIsDisconnected stops reading until the broker disconnects the client and reports it in the log and a
// metric.
//
// Catalogue: O-03.
func TestStoppedReaderIsDisconnected(t *testing.T) {
	suite.Need(t, suite.Full, "O-03") // it waits for the broker's own 30 s
	t.Parallel()
	cut := make(chan string, 1)
	n := brokertest.Start(t, brokertest.Options{
		Logger: slog.New(slog.NewJSONHandler(writerFunc(func(p []byte) (int, error) {
			if bytes.Contains(p, []byte("client disconnected: it does not read")) {
				cut <- string(p)
			}
			return len(p), nil
		}), nil))})

	publishMany(t, dial(t, n, "publisher"), "hot", 32, 1<<20-1000)
	r := n.Dial(t, "slow")
	r.Send(&protocol.Subscribe{Sub: 1, Patterns: []string{"hot"}, Start: protocol.StartEarliest, CreditBytes: 1 << 40,
		CreditRecords: 1 << 40})
	if line := <-cut; !strings.Contains(line, `/client/slow"`) {
		t.Errorf("the log does not say who: %s", line)
	}
	if counted(t, n, "waxwing_limit_reached_total", "write_timeout") != 1 {
		t.Error("the metric did not count")
	}
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// TestConnectionWithoutHelloEnds gives the broker a handshake and then nothing, or half a frame.
//
// Catalogue: T-13.
func TestConnectionWithoutHelloEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _ := inBubble(t, func(*session.Limits) {})
		for name, bytes := range map[string]string{"nothing": "", "half a frame": "\x00\x00\x00\x20\x95"} {
			r := n.Connect(t, n.PKI.Client("slow"))
			io.WriteString(r, bytes)
			start := time.Now()
			if last := r.WaitEnd(); brokertest.Code(last) != protocol.CodeMalformed ||
				time.Since(start) != 5*time.Second {
				t.Errorf("%s: ended with %#v after %v", name, last, time.Since(start))
			}
		}
	})
}

// TestClientThatLeavesBeforeWelcomeIsNotRefused: clients drop the slower of two attempts to connect, at any moment.
func TestClientThatLeavesBeforeWelcomeIsNotRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log logBuffer
		n := brokertest.Start(t, brokertest.Options{Memory: true, Logger: log.logger()})

		for range 20 {
			r := n.Connect(t, n.PKI.Client("hasty"))
			r.Send(&protocol.Hello{Versions: []uint64{protocol.Version}})
			r.NetConn().Close()
			synctest.Wait()
		}

		if strings.Contains(log.String(), "connection refused") {
			t.Errorf("the log has a refusal:\n%s", log.String())
		}
	})
}

// TestMetricsAreClean asks promlint about every metric of the broker.
func TestMetricsAreClean(t *testing.T) {
	n := brokertest.Start(t, brokertest.Options{})
	r := n.Dial(t, "c")
	r.Publish("t", 0, "x")
	families, err := n.Registry.Gather()
	if err != nil || len(families) < 8 {
		t.Fatalf("%d families, %v", len(families), err)
	}
	problems, err := promlint.NewWithMetricFamilies(families).Lint()
	if err != nil || len(problems) > 0 {
		t.Errorf("%v, %v", problems, err)
	}
}
