package web_test

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/web"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// TestRightComesBeforeTheBody: no call waits for the body of a caller without its right.
func TestRightComesBeforeTheBody(t *testing.T) {
	inBubble(t, brokertest.Options{Policy: rightsPolicy()}, func(t *testing.T, c *brokertest.Cluster) {
		h := webtest.Dial(t, c.Nodes["n1"], "nobody")
		for _, call := range web.Calls() {
			if call.Body == nil || call.Right == api.Anybody {
				continue
			}

			path := strings.NewReplacer("{topic}", "orders", "{group}", "billing").Replace(cmp.Or(call.Example.Path, call.Path))
			body, stalled := io.Pipe()
			q, _ := http.NewRequest(call.Method, h.URL+path, body)
			began := time.Now()
			a, err := h.Transport.RoundTrip(q)
			if err != nil {
				t.Fatal(err)
			}
			if a.StatusCode != http.StatusForbidden || time.Since(began) > 0 {
				t.Errorf("%s: %s after %v, want 403 at once", call.Name, a.Status, time.Since(began))
			}

			stalled.Close()
			a.Body.Close()
		}
	})
}

// TestOpenRequestsCountAgainstTheirIdentity: also without a memory limit, and also if the handler has only its answer
// left to send.
func TestOpenRequestsCountAgainstTheirIdentity(t *testing.T) {
	o := brokertest.Options{Change: func(o *node.Options) {
		o.Limits = node.DefaultLimits()
		o.Limits.InFlightBytes, o.Limits.WindowBytes = 1<<20, 1<<20
	}}

	inBubble(t, o, func(t *testing.T, c *brokertest.Cluster) {
		var headers []string
		for i := range 480 {
			headers = append(headers, fmt.Sprint("X-", i), "x")
		}

		as := func(name string) *webtest.Client { return webtest.Dial(t, c.Nodes["n1"], name) }
		stalled := as("a")
		stalled.Transport.HTTP2 = &http.HTTP2Config{MaxReceiveBufferPerStream: 1}
		var answers []*http.Response
		for range 20 {
			answers = append(answers, stalled.Open("GET", "/v1/whoami", "", headers...))
		}

		as("a").Do("GET", "/v1/whoami", "", headers...).Want(429, `"code":"overloaded"`, "open requests")
		as("b").Do("GET", "/v1/whoami", "", headers...).Want(200)
		for _, a := range answers {
			a.Body.Close()
		}

		synctest.Wait()
		as("a").Do("GET", "/v1/whoami", "", headers...).Want(200)
	})
}

// TestSubscriptionsShareTheMemory: an identity that opens subscriptions without end is refused, another one is not, and
// all is free again when the connections end.
func TestSubscriptionsShareTheMemory(t *testing.T) {
	suite.Need(t, suite.Check)
	o := brokertest.Options{Change: func(o *node.Options) {
		o.Limits = node.DefaultLimits()
		o.Limits.MemoryBytes = 256 << 20
	}}
	inBubble(t, o, func(t *testing.T, c *brokertest.Cluster) {
		n := c.Nodes["n1"]
		root := webtest.Dial(t, n, "root")
		root.Do("PUT", "/v1/topics/wide", `{"partitions":1000}`).Want(200)
		root.Do("PUT", "/v1/topics/wider", `{"partitions":4000}`).Want(429, "one identity can have 3125 partitions")
		a, b := c.Native("a"), c.Native("b")
		subscribe := func(c *client.Client) error {
			_, err := c.Subscribe(t.Context(), client.SubscribeOptions{Topics: []string{"wide"}})
			return err
		}

		if _, err := a.Respond(t.Context(), "calls", client.RespondOptions{},
			func(context.Context, *client.Call) (client.Record, error) { return client.Record{}, nil }); err != nil {
			t.Fatal(err)
		}

		var err error
		for i := 0; i < 40 && err == nil; i++ {
			err = subscribe(a)
		}

		if err == nil || !strings.Contains(err.Error(), "their share of the memory (256.0 MiB)") {
			t.Errorf("40,000 partitions in subscriptions: %v", err)
		}
		if err := subscribe(b); err != nil {
			t.Errorf("another identity: %v", err)
		}

		a.Close(t.Context())
		b.Close(t.Context())
		synctest.Wait()
		root.Do("GET", "/metrics", "").Want(200, `waxwing_memory_used_ratio{part="open"} 0.000`)
	})
}

func TestConnectionsFitTheMemory(t *testing.T) {
	suite.Need(t, suite.Full)
	o := brokertest.Options{Change: func(o *node.Options) {
		o.Limits = node.DefaultLimits()
		o.Limits.MemoryBytes = 256 << 20
	}}
	inBubble(t, o, func(t *testing.T, c *brokertest.Cluster) {
		for range 512 {
			webtest.Dial(t, c.Nodes["n1"], "a").Do("GET", "/v1/whoami", "").Want(200)
		}
		webtest.Dial(t, c.Nodes["n1"], "a").Do("GET", "/v1/whoami", "").Want(429, "connections_per_identity (512)")
	})
}
