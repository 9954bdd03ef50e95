package web_test

import (
	"testing"
	"testing/synctest"

	"github.com/waxwing-mq/waxwing/test/brokertest"
	"github.com/waxwing-mq/waxwing/test/lane"
	"github.com/waxwing-mq/waxwing/test/webtest"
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
	lane.Slow(t)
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
