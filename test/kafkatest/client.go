// Package kafkatest runs whole nodes for tests, and has a client that sends single Kafka requests.
package kafkatest

import (
	"crypto/tls"
	"errors"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/internal/probe"
	"github.com/waxwing-mq/waxwing/test/nodetest"
)

// Options change a cluster.
type Options = nodetest.Options

// Cluster is one node or several in this process.
type Cluster struct {
	*nodetest.Cluster
	t testing.TB
}

// Start starts the nodes and waits until they serve clients. They stop when the test ends.
func Start(t testing.TB, o Options) *Cluster {
	t.Helper()
	return &Cluster{nodetest.Start(t, o), t}
}

// For returns the same cluster for the clients of a subtest.
func (c *Cluster) For(t testing.TB) *Cluster { return &Cluster{c.Cluster, t} }

// Client is one connection. One goroutine may send while another receives.
type Client struct {
	Conn *tls.Conn

	t        testing.TB
	last     int32 // correlation id
	expected chan int32
}

// Client connects to node i as spiffe://test.example/client/NAME.
func (c *Cluster) Client(i int, name string) *Client { return c.ClientWith(i, c.PKI.Client(name)) }

// ClientWith is Client with any certificate. If the broker refuses it, the first Receive fails.
func (c *Cluster) ClientWith(i int, cert *ca.Issued) *Client {
	c.t.Helper()
	raw, err := c.Dial(c.t.Context(), "tcp", c.Nodes[i].KafkaAddr())
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { raw.Close() })
	conn := tls.Client(raw, c.TLS(cert))
	conn.HandshakeContext(c.t.Context()) // Send and Receive return its error
	const unansweredMax = 1 << 14
	return &Client{Conn: conn, t: c.t, expected: make(chan int32, unansweredMax)}
}

// Frame encodes a request in the version that it has.
func Frame(q kmsg.Request, correlation int32) []byte {
	return kmsg.NewRequestFormatter(kmsg.FormatterClientID("test")).AppendRequest(nil, q, correlation)
}

// Send sends a request.
func (k *Client) Send(q kmsg.Request) error {
	k.last++
	if p, ok := q.(*kmsg.ProduceRequest); !ok || p.Acks != 0 {
		k.expected <- k.last
	}
	_, err := k.Conn.Write(Frame(q, k.last))
	return err
}

// Receive reads the answer to q, which must be the oldest request that expects one.
func (k *Client) Receive(q kmsg.Request) (kmsg.Response, error) {
	a := q.ResponseKind()
	got, err := probe.ReadAnswer(k.Conn, a)
	if err != nil {
		return nil, err
	}
	if want := <-k.expected; got != want {
		return nil, fmt.Errorf("got the answer to request %d, want %d", got, want)
	}
	return a, nil
}

// Do sends a request and returns its answer. It ends the test if there is none.
func Do[A kmsg.Response](k *Client, q kmsg.Request) A {
	k.t.Helper()
	sent := k.Send(q)
	a, err := k.Receive(q)
	if err != nil {
		k.t.Fatalf("%s version %d: %v", kmsg.NameForKey(q.Key()), q.GetVersion(), errors.Join(sent, err))
	}
	return a.(A)
}
