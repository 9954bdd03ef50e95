// Package clienttest has what the tests in client and client/integration share. It must not import the broker.
//
// This package is not part of the stable API, and may change in any release.
package clienttest

import (
	"context"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
)

func Check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// ErrOf returns the error among the results of a call.
func ErrOf(results ...any) error {
	err, _ := results[len(results)-1].(error)
	return err
}

// Body returns the body of record i.
func Body(i int) []byte { return fmt.Appendf(nil, "record %06d", i) }

// PublishMany publishes n records and waits for all; acks must be in order.
func PublishMany(t *testing.T, c *client.Client, n int) (duplicates int) {
	t.Helper()
	futures := make([]*client.Future, n)
	for i := range n {
		futures[i] = c.PublishAsync(t.Context(), "orders", client.Record{Body: Body(i)})
	}

	for i, f := range futures {
		ack, err := f.Wait(t.Context())
		if err != nil {
			t.Errorf("record %d: %v", i, err)
			return
		}
		if ack.Offset != int64(i) {
			t.Errorf("record %d has offset %d", i, ack.Offset)
			return
		}
		if ack.Duplicate {
			duplicates++
		}
	}

	return duplicates
}

// PublishRounds publishes to the topics t.0, t.1 and so on, and calls between after each round. Every record must get
// the offset of its round.
func PublishRounds(t *testing.T, c *client.Client, topics, rounds int, between func(round int)) {
	t.Helper()
	var futures []*client.Future
	for round := range rounds {
		for i := range topics {
			futures = append(futures, c.PublishAsync(t.Context(), fmt.Sprint("t.", i), client.Record{Body: Body(round)}))
		}
		between(round)
	}

	for i, f := range futures {
		ack, err := f.Wait(t.Context())
		if err != nil || ack.Offset != int64(i/topics) || ack.Topic != fmt.Sprint("t.", i%topics) {
			t.Fatalf("record %d: %+v, %v", i, ack, err)
		}
	}
}

func Subscribe(t *testing.T, c *client.Client, opts client.SubscribeOptions) *client.Subscription {
	t.Helper()
	if opts.Topics == nil {
		opts.Topics = []string{"orders"}
	}
	sub, err := c.Subscribe(t.Context(), opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { sub.Close() })
	return sub
}

// ReadAll reads until the end and returns the bodies.
func ReadAll(t *testing.T, sub *client.Subscription) []string {
	t.Helper()
	var bodies []string
	for m, err := range sub.Messages(t.Context()) {
		if err != nil {
			t.Fatalf("after %d messages: %v", len(bodies), err)
		}
		bodies = append(bodies, string(m.Body))
	}
	return bodies
}

func WantBodies(t *testing.T, got []string, from, to int) {
	t.Helper()
	if len(got) != to-from {
		t.Fatalf("%d messages, want %d", len(got), to-from)
	}
	for i, b := range got {
		if b != string(Body(from+i)) {
			t.Fatalf("message %d is %q", i, b)
		}
	}
}

func Replace(t *testing.T, path string, text []byte) {
	t.Helper()
	if err := os.WriteFile(path+".new", text, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(path+".new", path); err != nil {
		t.Fatal(err)
	}
}

// load publishes until it is stopped and fails the test if one record fails.
type Load struct {
	t       *testing.T
	ended   atomic.Bool
	records chan int
	Acked   chan struct{} // receives when a record is acknowledged; closed at the end
}

func StartLoad(t *testing.T, c *client.Client) *Load {
	l := &Load{t: t, records: make(chan int, 1), Acked: make(chan struct{})}
	go func() {
		defer close(l.Acked)
		n := 0
		for ; !l.ended.Load(); n++ {
			if _, err := c.Publish(context.Background(), "orders", client.Record{Body: Body(n)}); err != nil {
				t.Errorf("record %d: %v", n, err)
				break
			}
			select {
			case l.Acked <- struct{}{}:
			default:
			}
		}

		l.records <- n
	}()

	return l
}

// Stop returns how many records were acknowledged.
func (l *Load) Stop() int {
	l.ended.Store(true)
	return <-l.records
}

// breakingConn is a connection that breaks after some bytes have gone either way.
type breakingConn struct {
	net.Conn
	mu   sync.Mutex
	left int // guarded by mu
}

func (c *breakingConn) countBytes(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.left -= n
	if c.left <= 0 {
		c.Conn.Close()
	}
}

func (c *breakingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.countBytes(n)
	return n, err
}

func (c *breakingConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	c.countBytes(n)
	return n, err
}

// Breaking wraps a connection so that it breaks after some bytes.
func Breaking(c net.Conn, bytes int) net.Conn { return &breakingConn{Conn: c, left: bytes} }
