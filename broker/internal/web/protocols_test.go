package web_test

import (
	"bufio"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// TestProtocols calls with HTTP/2, and without ALPN. Each connection is one session.
func TestProtocols(t *testing.T) {
	c := brokertest.StartCluster(t, brokertest.Options{AllPorts: true})
	for proto, h := range map[string]*webtest.Client{"HTTP/2.0": webtest.Dial(t, c.Nodes["n1"], "a"),
		"HTTP/1.1": webtest.DialHTTP1(t, c.Nodes["n1"], "a")} {
		h.Do("GET", "/v1/openapi.json", "").Want(200, `"openapi":"3.1.0"`)
		h.Do("GET", "/v1/openapi.json?x=1", "").Want(400, `unknown parameter \"x\"`)
		h.Do("PUT", "/v1/openapi.json", "").Want(405)
		h.Do("GET", "/v1/nothing", "").Want(404)
		answer := h.Open("GET", "/readyz", "")
		if alpn := answer.TLS.NegotiatedProtocol; answer.Proto != proto || (alpn == "") != (proto == "HTTP/1.1") {
			t.Errorf("got %s with ALPN %q, want %s", answer.Proto, alpn, proto)
		}
	}

	webtest.Dial(t, c.Nodes["n1"], "a").Do("GET", "/metrics", "").Want(200, "\nwaxwing_connections 3\n")
	self := webtest.DialWith(t, c.Nodes["n1"], c.PKI.Broker("n1"))
	self.Do("GET", "/readyz", "").Want(200)
	self.Do("GET", "/v1/openapi.json", "").Want(403, `"code":"identity"`)
}

// TestStreamsOfAConnection: the client needs a second HTTP/2 connection for the 33rd open request.
func TestStreamsOfAConnection(t *testing.T) {
	suite.Need(t, suite.Full)
	inBubble(t, brokertest.Options{}, func(t *testing.T, c *brokertest.Cluster) {
		h := webtest.Dial(t, c.Nodes["n1"], "a")
		for range 31 {
			openStream(t, h)
		}
		h.Do("GET", "/metrics", "").Want(200, "\nwaxwing_connections 1\n")
		synctest.Wait()
		openStream(t, h)
		h.Do("GET", "/metrics", "").Want(200, "\nwaxwing_connections 2\n")
	})
}

func TestHTTP2NeedsALPN(t *testing.T) {
	inBubble(t, brokertest.Options{}, func(t *testing.T, c *brokertest.Cluster) {
		answer := webtest.Dial(t, c.Nodes["n1"], "a").Open("GET", "/readyz", "")
		if got := answer.TLS.NegotiatedProtocol; got != identity.ALPNH2 {
			t.Errorf("ALPN chose %q, want %q", got, identity.ALPNH2)
		}

		// A client cannot skip ALPN and begin with HTTP/2.
		conn := dialTLS(t, c, c.PKI.Client("a"))
		defer conn.Close()
		fmt.Fprint(conn, http2Preface)

		line, err := bufio.NewReader(conn).ReadString('\n')
		if !strings.HasPrefix(line, "HTTP/1.1 ") {
			t.Errorf("the preface of HTTP/2 got %q, %v; want an answer in HTTP/1.1", line, err)
		}
	})
}

const http2Preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

// appendHTTP2Frame encodes a frame of less than 256 bytes (RFC 9113, section 4.1).
func appendHTTP2Frame(dst []byte, kind, flags byte, stream uint32, payload string) []byte {
	dst = append(dst, 0, 0, byte(len(payload)), kind, flags)
	dst = binary.BigEndian.AppendUint32(dst, stream)

	return append(dst, payload...)
}

// TestChangesOfTheHeaderTableEndNoNode sends the requests of GO-2026-6617. A build that offers HTTP/2 without the fix
// ends with a fatal error or a data race.
func TestChangesOfTheHeaderTableEndNoNode(t *testing.T) {
	suite.Need(t, suite.Full)

	const (
		headersFrame, settingsFrame, goAwayFrame = 1, 4, 7
		endStreamAndHeaders                      = 5

		getRoot      = "\x82\x87\x84\x01\x01x" // GET https://x/ in HPACK
		noTable      = "\x00\x01\x00\x00\x00\x00"
		defaultTable = "\x00\x01\x00\x00\x10\x00"
	)

	attack := appendHTTP2Frame([]byte(http2Preface), settingsFrame, 0, 0, "")
	for i := range uint32(100) {
		attack = appendHTTP2Frame(attack, headersFrame, endStreamAndHeaders, 2*i+1, getRoot)
		for range 10 {
			attack = appendHTTP2Frame(attack, settingsFrame, 0, 0, noTable)
			attack = appendHTTP2Frame(attack, settingsFrame, 0, 0, defaultTable)
		}
	}
	attack = appendHTTP2Frame(attack, goAwayFrame, 0, 0, strings.Repeat("\x00", 8))

	c := brokertest.StartCluster(t, brokertest.Options{AllPorts: true})
	config := c.PKI.ClientConfig(c.PKI.Client("attacker"), identity.ALPNH2)

	var readers sync.WaitGroup
	for range 8 {
		conn, err := tls.Dial("tcp", c.Nodes["n1"].HTTPSAddr(), config)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()

		// The node may end the connection early, so errors mean nothing here.
		readers.Go(func() { io.Copy(io.Discard, conn) })
		conn.Write(attack)
	}
	readers.Wait()

	webtest.Dial(t, c.Nodes["n1"], "a").Do("GET", "/readyz", "").Want(200)
}
