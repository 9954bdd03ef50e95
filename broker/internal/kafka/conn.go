package kafka

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/protocol"
)

// pipelineMax is how many requests of a connection may wait for their answers.
const pipelineMax = 64

// conn is one connection. readLoop starts its requests in order, and writeLoop completes them in the same order.
type conn struct {
	api.Conn
	server *Server
	raw    net.Conn // the connection underneath tls
	tls    *tls.Conn
	queue  chan *exchange

	produces pendingProduces

	// Owned by readLoop.
	running            <-chan struct{} // closed when the last request is complete; nil if that request is pipelined
	requests, received uint64
	served             bool // a request other than ApiVersions has started

	// Owned by writeLoop.
	sent uint64
}

// exchange is a request that has started.
type exchange struct {
	request     *api.Request
	correlation uint32
	subject     string // see subjectOf
	answer      kmsg.Response
	finish      func() error // completes answer; nil if it is complete already
	isProduce   bool         // it counts in conn.produces
}

func newConn(s *Server, raw net.Conn, t *tls.Conn, opened *mux.Session) *conn {
	return &conn{Conn: api.Conn{Session: opened, Options: &s.options.API}, server: s, raw: raw, tls: t,
		queue: make(chan *exchange, pipelineMax)}
}

// run serves the connection until it or ctx ends.
func (c *conn) run(ctx context.Context) {
	stop := context.AfterFunc(ctx, c.shutdown)
	defer stop()

	context.AfterFunc(c.Session.Context(), c.close)
	defer c.close()

	var writer sync.WaitGroup
	writer.Go(c.writeLoop)
	fail := apierror.As(c.readLoop())

	// A request that is not pipelined, such as a Fetch, may wait for a long time, so it is cancelled. Pipelined publishes
	// are completed first, because a producer with acks=0 disconnects without waiting for them.
	if c.running != nil {
		c.Session.End(fail)
	}

	close(c.queue)
	writer.Wait()
	if fail == apierror.ErrShutdown {
		_, _ = io.Copy(io.Discard, c.tls) // It ends when the client or shutdown closes the connection.
	}

	c.Session.End(fail)
	if why := apierror.As(context.Cause(c.Session.Context())); why != nil && why != apierror.ErrShutdown {
		c.Caller().LogClosed(why, api.Temporary(why)) // the client only sees that the connection is closed
	}
	c.Session.Close(session.Traffic{Requests: c.requests, ReceivedBytes: c.received, SentBytes: c.sent})
}

// close closes the connection after the session has ended. A node without a leader resets it, so that the client tries
// another node. If a new connection is closed cleanly, franz-go concludes that its settings are wrong, and gives up.
func (c *conn) close() {
	why := apierror.As(context.Cause(c.Session.Context()))
	if tcp, ok := c.raw.(*net.TCPConn); ok && why != nil && why.Code() == protocol.CodeNoQuorum {
		_ = tcp.SetLinger(0)
	}
	c.tls.NetConn().Close()
}

// deadline is when a frame of this size must have been read or written. It stops clients that send or read byte by
// byte, but allows slow networks.
func deadline(bytes int) time.Time {
	const base, bytesPerSecond = 30 * time.Second, 64 << 10
	return time.Now().Add(base + time.Duration(bytes/bytesPerSecond)*time.Second)
}
