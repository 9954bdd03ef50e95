package brokertest

import (
	"cmp"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// Raw is a connection that only sends and reads frames, to test what a correct client never does. It is for one
// goroutine.
type Raw struct {
	*tls.Conn
	Welcome *protocol.Welcome
	Pings   int           // PINGs from the broker; reads skip them
	Timeout time.Duration // for each frame that is read; 0 = a minute

	t      testing.TB
	frames *protocol.FrameReader
	next   uint64
}

// rawTimeout bounds each read: a broker that says nothing fails the test instead of hanging it.
const rawTimeout = time.Minute

// Connect does the TLS handshake with a certificate and sends nothing.
func (n *Node) Connect(t testing.TB, cert *ca.Issued) *Raw {
	t.Helper()
	r, err := n.connect(t, n.PKI.ClientConfig(cert, identity.ALPNClient))
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// ConnectWith is Connect with a config, for TLS session resumption.
func (n *Node) ConnectWith(t testing.TB, conf *tls.Config) *Raw {
	t.Helper()
	r, err := n.connect(t, conf)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// TryConnect is ConnectWith for handshakes that may fail, on any goroutine.
func (n *Node) TryConnect(t testing.TB, conf *tls.Config) (*Raw, error) { return n.connect(t, conf) }

func (n *Node) connect(t testing.TB, conf *tls.Config) (*Raw, error) {
	raw, err := n.Cluster.DialContext(t.Context(), "tcp", n.Addr)
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() { raw.Close() })
	c := tls.Client(raw, conf)
	if err := c.HandshakeContext(t.Context()); err != nil {
		return nil, err
	}
	return &Raw{Conn: c, t: t, frames: protocol.NewFrameReader(c, 4<<20)}, nil
}

// Dial connects as a client and says HELLO.
func (n *Node) Dial(t testing.TB, name string) *Raw {
	t.Helper()
	r := n.Connect(t, n.PKI.Client(name))
	r.Hello()
	return r
}

// Hello says HELLO and reads WELCOME.
func (r *Raw) Hello(features ...string) {
	r.t.Helper()
	r.Send(&protocol.Hello{Versions: []uint64{protocol.Version}, Client: "raw", Features: features})
	m := r.Receive()
	w, ok := m.(*protocol.Welcome)
	if !ok {
		r.t.Fatalf("HELLO was answered with %#v", m)
	}
	r.Welcome = w
}

// Send sends a frame and returns its request id.
func (r *Raw) Send(m protocol.Message) uint64 {
	r.t.Helper()
	r.next++
	if _, err := r.Write(protocol.AppendFrame(nil, m, r.next)); err != nil {
		r.t.Fatal(err)
	}
	return r.next
}

// Receive reads the next frame.
func (r *Raw) Receive() protocol.Message {
	r.t.Helper()
	m, err := r.ReadFrame()
	if err != nil {
		r.t.Fatal(err)
	}
	return m
}

// ReceiveID reads the next frame, with its request id.
func (r *Raw) ReceiveID() (uint64, protocol.Message) {
	r.t.Helper()
	id, m, err := r.read()
	if err != nil {
		r.t.Fatal(err)
	}
	return id, m
}

// ReadFrame reads the next frame, or how the connection ended.
func (r *Raw) ReadFrame() (protocol.Message, error) {
	_, m, err := r.read()
	return m, err
}

func (r *Raw) read() (uint64, protocol.Message, error) {
	for {
		r.SetReadDeadline(time.Now().Add(cmp.Or(r.Timeout, rawTimeout)))
		body, err := r.frames.Next()
		if err != nil {
			return 0, nil, err
		}

		id, m, err := protocol.Decode(append([]byte(nil), body...))
		if _, ping := m.(*protocol.Ping); !ping {
			return id, m, err
		}
		r.Pings++
	}
}

// Request sends a request and returns its answer. Frames that answer something else are skipped.
func (r *Raw) Request(m protocol.Message) protocol.Message {
	r.t.Helper()
	got, err := r.TryRequest(m)
	if err != nil {
		r.t.Fatal(err)
	}
	return got
}

// TryRequest is Request that also returns how the connection ended. It may be called inside a fuzz target.
func (r *Raw) TryRequest(m protocol.Message) (protocol.Message, error) {
	r.next++
	if _, err := r.Write(protocol.AppendFrame(nil, m, r.next)); err != nil {
		return nil, err
	}
	for {
		id, got, err := r.read()
		if _, refused := got.(*protocol.Error); err != nil || id == r.next || id == 0 && refused {
			return got, err // an error without an id ends the connection
		}
	}
}

// Publish publishes one record and returns the answer.
func (r *Raw) Publish(topicName string, sequence uint64, body string) protocol.Message {
	r.t.Helper()
	return r.Request(PublishOf(topicName, sequence, body))
}

// PublishOf is a frame with one record.
func PublishOf(topicName string, sequence uint64, body string) *protocol.Publish {
	return &protocol.Publish{Producer: [16]byte{1}, Batches: []protocol.PublishBatch{{Topic: topicName,
		Sequence: sequence, Count: 1, Records: batch.AppendRecord(nil, &batch.Record{Body: []byte(body)})}}}
}

// Flood publishes without reading an answer until the connection ends. It may run beside a reader.
func (r *Raw) Flood(topicName string) {
	for sequence := uint64(0); ; sequence++ {
		m := protocol.Publish{Producer: [16]byte{2}, Batches: []protocol.PublishBatch{{Topic: topicName,
			Sequence: sequence, Count: 1,
			Records: batch.AppendRecord(nil, &batch.Record{Body: []byte("flood")})}}}
		if _, err := r.Write(protocol.AppendFrame(nil, &m, sequence+1)); err != nil {
			return
		}
	}
}

// WaitEnd reads until the connection ends and returns the last frame before it.
func (r *Raw) WaitEnd() (last protocol.Message) {
	r.t.Helper()
	for {
		m, err := r.ReadFrame()
		if err == nil {
			last = m
			continue
		}

		var timeout net.Error
		if errors.As(err, &timeout) && timeout.Timeout() {
			r.t.Fatalf("the broker keeps the connection; last frame %#v", last)
		}
		if !errors.Is(err, io.EOF) && !errors.Is(err, net.ErrClosed) && last == nil {
			r.t.Logf("ended with %v", err)
		}
		return last
	}
}

// Code is the code of an ERROR, REFUSED or closing EVENT, else 0.
func Code(m protocol.Message) protocol.Code {
	switch m := m.(type) {
	case *protocol.Error:
		return m.Code
	case *protocol.Refused:
		return m.Code
	case *protocol.Event:
		return m.Code
	}
	return 0
}

// SetPolicy replaces the policy through the log, as an admin's client would.
func (n *Node) SetPolicy(t testing.TB, doc string) {
	t.Helper()
	admin := n.Dial(t, "admin")
	defer admin.Close()
	version := n.Replica.View().Policy().Version
	if m := admin.Request(&protocol.PolicyApply{Expect: version, Force: true, Document: []byte(doc)}); Code(m) != 0 {
		t.Fatalf("apply policy: %#v", m)
	}
}
