package tlsbench

import (
	"context"
	"crypto/fips140"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// connectionTimeout limits the time of a connection.
const connectionTimeout = 2 * time.Minute

// frameBytesMax limits a frame from the broker: the answers to these requests are small.
const frameBytesMax = 1 << 20

// Dialer opens connections with one key exchange. If it keeps TLS sessions for resumption, only one goroutine may use
// it.
type Dialer struct {
	source   *identity.ClientSource
	name     string // host name in the broker's certificate; "" = the host of its address
	curve    tls.CurveID
	sessions tls.ClientSessionCache
	dial     func(ctx context.Context, network, addr string) (net.Conn, error)
}

// NewDialer reads the client's files.
func NewDialer(o client.Options, kex Kex, resume bool) (*Dialer, error) {
	if kex == X25519 && fips140.Enabled() {
		return nil, errors.New("FIPS 140 mode (GODEBUG=fips140) does not allow the key exchange x25519; use pq or p256")
	}

	source, err := identity.OpenClient(o.Identity())
	if err != nil {
		return nil, err
	}

	d := &Dialer{source: source, name: o.ServerName, curve: curves[kex], dial: o.Dialer}
	if d.dial == nil {
		d.dial = new(net.Dialer).DialContext
	}
	if resume {
		d.sessions = tls.NewLRUClientSessionCache(1)
	}
	return d, nil
}

// Clone returns a dialer with the same identity and its own TLS sessions.
func (d *Dialer) Clone() *Dialer {
	other := *d
	if d.sessions != nil {
		other.sessions = tls.NewLRUClientSessionCache(1)
	}
	return &other
}

// Connection is one connection. One goroutine uses it.
type Connection struct {
	Welcome        protocol.Welcome // empty for the baseline server
	Resumed        bool             // as the client sees it
	Sent, Received int64            // bytes of TCP payload until WELCOME, including the ticket
	Throttled      bool             // the broker has delayed a record for its quota

	conn   *tls.Conn
	frames *protocol.FrameReader
	lastID uint64 // id of the last request sent
}

// countingConn counts the bytes of a connection.
type countingConn struct {
	net.Conn
	sent, received int64
}

func (c *countingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.received += int64(n)
	return n, err
}

func (c *countingConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	c.sent += int64(n)
	return n, err
}

// connect connects and does the TLS handshake.
func (d *Dialer) connect(ctx context.Context, addr string) (*tls.Conn, *countingConn, error) {
	raw, err := d.dial(ctx, "tcp", addr)
	if err != nil {
		return nil, nil, err
	}

	c := &countingConn{Conn: raw}
	_ = c.SetDeadline(time.Now().Add(connectionTimeout)) // fails only on a closed connection
	name := d.name
	if name == "" {
		name, _, _ = net.SplitHostPort(addr) // the address was valid for Dial
	}

	conf := d.source.Config(name)
	conf.CurvePreferences = []tls.CurveID{d.curve}
	conf.ClientSessionCache = d.sessions
	conn := tls.Client(c, conf)
	if err := conn.HandshakeContext(ctx); err != nil {
		raw.Close()
		return nil, nil, err
	}
	return conn, c, nil
}

// Dial connects to a broker and returns after WELCOME. The pipelined requests are sent in one write with HELLO, which
// saves a round trip.
func (d *Dialer) Dial(ctx context.Context, addr string, pipelined ...protocol.Message) (*Connection, error) {
	conn, raw, err := d.connect(ctx, addr)
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", addr, err)
	}

	c := &Connection{conn: conn, frames: protocol.NewFrameReader(conn, frameBytesMax),
		Resumed: conn.ConnectionState().DidResume}
	hello := &protocol.Hello{Versions: []uint64{protocol.Version}, Client: "waxwing bench handshake"}
	m, err := c.ask(append([]protocol.Message{hello}, pipelined...)...)
	if err != nil {
		conn.Close()
		return nil, fmt.Errorf("connect to %s: %w", addr, err)
	}

	switch m := m.(type) {
	case *protocol.Welcome:
		c.Welcome = *m
		c.Sent = raw.sent
		c.Received = raw.received
		return c, nil
	case *protocol.Refused:
		conn.Close()
		return nil, &client.RefusedError{Server: addr, Code: m.Code, Text: m.Text, Identity: m.Identity}
	default:
		conn.Close()
		return nil, fmt.Errorf("connect to %s: %w", addr, unexpected(m))
	}
}

// ask sends the requests, if any, in one write, and returns the next answer. Events and pings are not answers: it
// handles them and reads on.
func (c *Connection) ask(requests ...protocol.Message) (protocol.Message, error) {
	var frames []byte
	for _, m := range requests {
		c.lastID++
		frames = protocol.AppendFrame(frames, m, c.lastID)
	}
	if _, err := c.conn.Write(frames); err != nil {
		return nil, err
	}

	for {
		body, err := c.frames.Next()
		if err != nil {
			return nil, err
		}
		_, answer, err := protocol.Decode(body)
		if err != nil {
			return nil, err
		}

		switch m := answer.(type) {
		case *protocol.Event:
			c.Throttled = c.Throttled || m.Type == protocol.EventThrottled
		case *protocol.Ping:
			// A connection that waits for its quota can be silent for so long that the broker pings it.
			_, err = c.conn.Write(protocol.AppendFrame(nil, &protocol.Pong{Payload: m.Payload}, 0))
			if err != nil {
				return nil, err
			}
		default:
			return answer, nil
		}
	}
}

// unexpected returns an error for an unexpected answer.
func unexpected(m protocol.Message) error {
	switch m := m.(type) {
	case *protocol.Refused:
		return fmt.Errorf("refused: %v: %s", m.Code, m.Text)
	case *protocol.Error:
		return fmt.Errorf("%v: %s", m.Code, m.Text)
	}
	return fmt.Errorf("answered with %v", m.Kind())
}

// Producer numbers the records of one stream across its connections.
type Producer struct {
	ID        [16]byte
	Topic     string
	Partition uint32
	next      uint64
	blob      []byte
}

// Next returns the request for the next record. It is valid until the next call.
func (p *Producer) Next(body []byte) *protocol.Publish {
	p.blob = batch.AppendRecord(p.blob[:0], &batch.Record{Body: body})
	p.next++
	return &protocol.Publish{Producer: p.ID, Batches: []protocol.PublishBatch{{Topic: p.Topic,
		Partition: p.Partition, Sequence: p.next - 1, Count: 1, Records: p.blob}}}
}

// Publish sends a publish request and waits for its acknowledgement. If Dial has already sent the request, pass none.
func (c *Connection) Publish(unsent ...protocol.Message) error {
	_ = c.conn.SetDeadline(time.Now().Add(connectionTimeout)) // fails only on a closed connection
	m, err := c.ask(unsent...)
	if err != nil {
		return fmt.Errorf("publish: %w", err)
	}
	if _, ok := m.(*protocol.Published); !ok {
		return fmt.Errorf("publish: %w", unexpected(m))
	}
	return nil
}

// Close ends the connection.
func (c *Connection) Close() { _ = c.conn.Close() } // nothing is in flight
