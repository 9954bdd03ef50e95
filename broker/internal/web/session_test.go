package web_test

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// inBubble runs a test with virtual time.
func inBubble(t *testing.T, o brokertest.Options, f func(*testing.T, *brokertest.Cluster)) {
	synctest.Test(t, func(t *testing.T) {
		o.Memory, o.AllPorts = true, true
		f(t, brokertest.StartCluster(t, o))
	})
}

// openStream opens an event stream. wantEnd reads it to its end, which must name the code.
func openStream(t *testing.T, h *webtest.Client) (wantEnd func(code string)) {
	answer := h.Open("GET", "/v1/topics/%3E/records?wait=5m", "", "Accept", api.MediaEvents)
	return func(code string) {
		t.Helper()
		text, _ := io.ReadAll(answer.Body)
		if answer.StatusCode != 200 || !bytes.Contains(text, []byte(`"code":"`+code+`"`)) ||
			bytes.Contains(text, []byte("secret")) {
			t.Errorf("%d, want an end with %s: %s", answer.StatusCode, code, text)
		}
	}
}

func TestSessionsEnd(t *testing.T) {
	inBubble(t, brokertest.Options{}, func(t *testing.T, c *brokertest.Cluster) {
		root, idle := webtest.DialHTTP1(t, c.Nodes["n1"], "root"), webtest.Dial(t, c.Nodes["n1"], "thief")
		idle.Do("GET", "/v1/whoami", "").Want(200)
		h2 := openStream(t, webtest.Dial(t, c.Nodes["n1"], "thief"))
		h1 := openStream(t, webtest.DialHTTP1(t, c.Nodes["n1"], "thief"))
		root.Do("POST", "/v1/revocations", `{"identity":"spiffe://test.example/client/thief"}`).Want(200, `"seen":true`)
		root.Do("POST", "/v1/topics/orders/records", "secret").Want(200)
		idle.Do("GET", "/v1/openapi.json", "").Want(403, `"code":"revoked"`)
		h2("revoked")
		h1("revoked")

		brief := c.PKI.Must(ca.Request{Name: "brief", TTL: 20 * time.Second})
		openStream(t, webtest.DialWith(t, c.Nodes["n1"], brief))("expired")
		time.Sleep(2 * time.Second)
		root.Do("GET", "/metrics", "").Want(200, "\nwaxwing_connections 1\n", "\nwaxwing_subscriptions 0\n")

		last := openStream(t, root)
		c.Stop("n1")
		last("shutdown")
	})
}

func TestWithoutQuorum(t *testing.T) {
	suite.Need(t, suite.Full)
	inBubble(t, brokertest.Options{Nodes: 3}, func(t *testing.T, c *brokertest.Cluster) {
		h := webtest.Dial(t, c.Nodes["n1"], "root")
		wantEnd := openStream(t, h)
		webtest.Dial(t, c.Nodes["n2"], "root").Do("GET", "/v1/clients", "").Want(200, `"node":"n1"`, `"node":"n2"`)
		c.Stop("n2")
		c.Stop("n3")
		wantEnd("no_quorum")
		time.Sleep(2 * time.Second)
		h.Do("GET", "/livez", "").Want(200)
		h.Do("GET", "/metrics", "").Want(200)
		h.Do("GET", "/readyz", "").Want(503)
		h.Do("GET", "/v1/cluster", "").Want(200, `"leader":""`)
		h.Do("GET", "/v1/whoami", "").Want(503, `"code":"no_quorum"`)
		h.Do("PUT", "/v1/topics/a", "").Want(503, `"outcome":"rejected"`, `"retryable":true`)
	})
}

// TestConnectionsCountAgainstTheirIdentity also opens more than 256 connections.
func TestConnectionsCountAgainstTheirIdentity(t *testing.T) {
	suite.Need(t, suite.Full)
	limits := session.DefaultLimits()
	limits.ConnectionsPerIdentity = 260
	inBubble(t, brokertest.Options{Limits: limits}, func(t *testing.T, c *brokertest.Cluster) {
		c.Native("many")
		cert := c.PKI.Client("many")
		for range 259 {
			webtest.DialWith(t, c.Nodes["n1"], cert).Do("GET", "/v1/whoami", "").Want(200)
		}
		webtest.DialWith(t, c.Nodes["n1"], cert).Do("GET", "/v1/whoami", "").Want(429, "connections_per_identity")

		other := webtest.Dial(t, c.Nodes["n1"], "other")
		var first, second struct {
			Items []any
			Next  string
		}
		other.Do("GET", "/v1/clients", "").Want(200, "https (http/1.1)").Decode(&first)
		other.Do("GET", "/v1/clients?page="+first.Next, "").Want(200, "https (h2)").Decode(&second)
		if n := len(first.Items) + len(second.Items); n != 261 || second.Next != "" {
			t.Errorf("%d clients, then %q", n, second.Next)
		}

		// Refused connections that send nothing are bounded in number and in time.
		var silent []net.Conn
		for range 33 {
			synctest.Wait()
			silent = append(silent, dialTLS(t, c, cert))
		}
		wantClosedAfter(t, silent[32], 0)
		wantClosedAfter(t, silent[0], 31*time.Second)
	})
}

func dialTLS(t *testing.T, c *brokertest.Cluster, cert *ca.Issued) net.Conn {
	raw, err := c.DialContext(t.Context(), "tcp", c.Nodes["n1"].HTTPSAddr())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { raw.Close() })
	conn := tls.Client(raw, webtest.DialWith(t, c.Nodes["n1"], cert).Transport.TLSClientConfig)
	if err := conn.Handshake(); err != nil {
		t.Fatal(err)
	}
	return conn
}

func wantClosedAfter(t *testing.T, conn net.Conn, want time.Duration) {
	t.Helper()
	began := time.Now()
	conn.SetDeadline(began.Add(time.Hour))
	text, _ := io.ReadAll(conn)
	if time.Since(began).Truncate(time.Second) != want {
		t.Errorf("closed after %v, want %v: %s", time.Since(began), want, text)
	}
}

// TestClientsCloseIdleConnectionsFirst: a request that meets the closing of its connection fails, and a client cannot
// know whether a POST has arrived. So a connection outlasts the usual periods of jobs, and those of pools and proxies.
func TestClientsCloseIdleConnectionsFirst(t *testing.T) {
	inBubble(t, brokertest.Options{}, func(t *testing.T, c *brokertest.Cluster) {
		conn := dialTLS(t, c, c.PKI.Client("job"))
		answers := bufio.NewReader(conn)

		// Pools and browsers open spare connections, so the first request may come as late as any other.
		for _, idle := range []time.Duration{10 * time.Minute, 0, time.Minute, 90 * time.Second, 10 * time.Minute} {
			time.Sleep(idle)
			synctest.Wait() // If the node closes the connection in this instant, it does so first.

			fmt.Fprint(conn, "POST /v1/topics/orders/records HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\nx")
			answer, err := http.ReadResponse(answers, nil)
			if err != nil || answer.StatusCode != http.StatusOK {
				t.Fatalf("after %v without a request: %v, %v", idle, answer, err)
			}
			io.Copy(io.Discard, answer.Body)
		}

		wantClosedAfter(t, conn, 617*time.Second)
		wantClosedAfter(t, dialTLS(t, c, c.PKI.Client("silent")), 617*time.Second)
	})
}

// TestStalledClients stops sending a body, and stops reading a response.
func TestStalledClients(t *testing.T) {
	suite.Need(t, suite.Full)
	inBubble(t, brokertest.Options{}, func(t *testing.T, c *brokertest.Cluster) {
		for _, call := range []string{"PUT /v1/topics/a", "GET /v1/whoami", "GET /v1/openapi.json"} {
			conn := dialTLS(t, c, c.PKI.Client("slow"))
			fmt.Fprintf(conn, "%s HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n{", call)
			wantClosedAfter(t, conn, 30*time.Second)
		}

		root, h2 := webtest.Dial(t, c.Nodes["n1"], "root"), webtest.Dial(t, c.Nodes["n1"], "slow")
		h2.Transport.HTTP2 = &http.HTTP2Config{MaxReceiveBufferPerStream: 64 << 10}
		openStream(t, h2)
		openStream(t, webtest.DialHTTP1(t, c.Nodes["n1"], "slow"))
		root.Do("POST", "/v1/topics/orders/records", strings.Repeat("\x01", 500_000)).Want(200)
		time.Sleep(29 * time.Second)
		root.Do("GET", "/metrics", "").Want(200, "\nwaxwing_subscriptions 2\n")
		time.Sleep(10 * time.Second)
		root.Do("GET", "/metrics", "").Want(200, "\nwaxwing_subscriptions 0\n")
	})
}

// TestSmallBodiesOfUnknownSizeShareTheBudget: while they wait for a majority, they hold their size and not the limit.
func TestSmallBodiesOfUnknownSizeShareTheBudget(t *testing.T) {
	suite.Need(t, suite.Check)
	const requests = 8
	limits := session.DefaultLimits()
	limits.MemoryBytes = 1 << 30
	inBubble(t, brokertest.Options{Nodes: 3, Limits: limits}, func(t *testing.T, c *brokertest.Cluster) {
		leader, root := c.AwaitLeader(), webtest.Dial(t, c.Leader(), "root")
		root.Do("POST", "/v1/topics/t/records", "x").Want(200)
		h, body := webtest.Dial(t, leader, "a"), string(zstd.EncodeTo(nil, []byte("x")))
		h.Do("POST", "/v1/topics/t/records", "x").Want(200)
		for _, n := range c.Followers() {
			c.Peers.Hold(leader.ID, n.ID)
		}

		var all sync.WaitGroup
		for range requests {
			all.Go(func() { h.Do("POST", "/v1/topics/t/records", body, "Content-Encoding", "zstd").Want(200) })
		}

		synctest.Wait()
		if used := regexp.MustCompile(`part="receiving"} (.*)`).FindStringSubmatch(root.Do("GET", "/metrics",
			"").Body); used == nil ||
			!strings.HasPrefix(used[1], "0.00") {
			t.Errorf("they use this much of the memory for receiving: %q", used)
		}

		for _, n := range c.Followers() {
			c.Peers.Release(leader.ID, n.ID)
		}
		all.Wait()
	})
}
