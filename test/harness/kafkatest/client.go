// Package kafkatest has a client for tests that sends single Kafka requests.
//
// This package is not part of the stable API, and may change in any release.
package kafkatest

import (
	"crypto/tls"
	"errors"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/kafkaprobe"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
)

// Client is one connection. One goroutine may send while another receives.
type Client struct {
	Conn *tls.Conn

	t        testing.TB
	last     int32 // correlation id
	expected chan int32
}

// Dial connects to a node as spiffe://test.example/client/NAME.
func Dial(t testing.TB, n *brokertest.Node, name string) *Client {
	return DialWith(t, n, n.PKI.Client(name))
}

// DialWith is Dial with any certificate. If the broker refuses it, the first Receive fails.
func DialWith(t testing.TB, n *brokertest.Node, cert *ca.Issued) *Client {
	t.Helper()
	raw, err := n.Cluster.DialContext(t.Context(), "tcp", n.KafkaAddr())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { raw.Close() })
	conn := tls.Client(raw, n.PKI.ClientConfig(cert))
	conn.HandshakeContext(t.Context()) // Send and Receive return its error
	return New(t, conn)
}

// New returns a client on a connection that the caller has opened and will close.
func New(t testing.TB, conn *tls.Conn) *Client {
	const unansweredMax = 1 << 14
	return &Client{Conn: conn, t: t, expected: make(chan int32, unansweredMax)}
}

// Frame encodes a request in the version that it has.
func Frame(q kmsg.Request, correlation int32) []byte {
	return kmsg.NewRequestFormatter(kmsg.FormatterClientID("test")).AppendRequest(nil, q, correlation)
}

// Send sends a request.
func (c *Client) Send(q kmsg.Request) error {
	c.last++
	if p, ok := q.(*kmsg.ProduceRequest); !ok || p.Acks != 0 {
		c.expected <- c.last
	}
	_, err := c.Conn.Write(Frame(q, c.last))
	return err
}

// Receive reads the answer to q, which must be the oldest request that expects one.
func (c *Client) Receive(q kmsg.Request) (kmsg.Response, error) {
	a := q.ResponseKind()
	got, err := kafkaprobe.ReadAnswer(c.Conn, a)
	if err != nil {
		return nil, err
	}
	if want := <-c.expected; got != want {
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
