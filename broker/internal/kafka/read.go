package kafka

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/internal/guard"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// header is the fixed start of a request, in big endian:
//
//	+------+-----+---------+----------------+-----------------------------------
//	| size | key | version | correlation id | body: client id, tags, fields ...
//	|  4   |  2  |    2    |       4        | size - 8
//	+------+-----+---------+----------------+-----------------------------------
type header struct {
	bodyBytes   int64
	key         kmsg.Key
	version     int16
	correlation uint32
}

const headerBytes = 12

func (h header) String() string {
	return fmt.Sprintf("%s (key %d) version %d", h.key.Name(), h.key, h.version)
}

// refuse returns the error with which a request ends its connection.
func (h header) refuse(code protocol.Code, format string, args ...any) error {
	return apierror.New(code, "Kafka request "+h.String()+": "+fmt.Sprintf(format, args...))
}

// readLoop starts requests until the connection ends.
func (c *conn) readLoop() error {
	for {
		// The header is read even while the last request still runs, to notice when the client disconnects.
		h, err := c.readHeader()
		if err != nil {
			return err
		}
		if c.running != nil {
			<-c.running
			c.running = nil
		}

		e := &exchange{request: &api.Request{Conn: &c.Conn}, correlation: h.correlation}
		if err := c.read(h, e); err != nil {
			e.request.Close()
			return err
		}
		c.queue <- e // writeLoop receives until the queue is closed
	}
}

// readHeader waits for the next request. A connection may be idle for any time, so the deadline starts only with the
// first byte.
func (c *conn) readHeader() (header, error) {
	var b [headerBytes]byte
	c.tls.SetReadDeadline(time.Time{})
	n, err := io.ReadAtLeast(c.tls, b[:], 1)
	if err == nil && n < len(b) {
		err = c.readFull(b[n:])
	}

	return parseHeader(b), err
}

func parseHeader(b [headerBytes]byte) header {
	order := binary.BigEndian
	return header{bodyBytes: int64(order.Uint32(b[:])) - 8, key: kmsg.Key(order.Uint16(b[4:])),
		version: int16(order.Uint16(b[6:])), correlation: order.Uint32(b[8:])}
}

func (c *conn) readFull(b []byte) error {
	c.tls.SetReadDeadline(deadline(len(b)))
	_, err := io.ReadFull(c.tls, b)
	return err
}

// A body is allocated in steps, so that a client must send bytes to use memory. The usual large request has 1 MiB, and
// takes two of them.
const (
	bodyFirstBytes  = 80 << 10
	bodyGrowth      = 16
	bodyPooledBytes = bodyGrowth * bodyFirstBytes
)

var bodies = sync.Pool{New: func() any { return new([bodyPooledBytes]byte) }}

// readBody reads the body of a request. If pooled is set, the caller should pass the body to freeBody when nothing
// refers to it any more.
func (c *conn) readBody(size int, pooled bool) (body []byte, err error) {
	for step := bodyFirstBytes; len(body) < size && err == nil; step = bodyGrowth * len(body) {
		larger := newBody(min(step, size), pooled)
		have := copy(larger, body)
		freeBody(body)

		err = c.readFull(larger[have:])
		body = larger
	}
	return body, err
}

// newBody returns memory with any content. It is less than twice as large as the request has reserved.
func newBody(size int, pooled bool) []byte {
	if pooled && size > bodyPooledBytes/2 && size <= bodyPooledBytes {
		return bodies.Get().(*[bodyPooledBytes]byte)[:size]
	}
	return make([]byte, size)
}

// freeBody lets a later request use the memory of a body.
func freeBody(body []byte) {
	if cap(body) == bodyPooledBytes {
		bodies.Put((*[bodyPooledBytes]byte)(body[:bodyPooledBytes]))
	}
}

// lookUp returns the call of a request, or why its body is not read.
func (c *conn) lookUp(h header) (*api.Call, error) {
	call := c.server.calls[h.key]
	switch {
	case call == nil:
		return nil, h.refuse(protocol.CodeUnsupported, "it is not supported; see docs/reference/kafka.md")
	case !call.Supports(h.version) && h.key != kmsg.ApiVersions:
		return nil, h.refuse(protocol.CodeUnsupported,
			"only versions %d to %d are supported; set the client's Kafka version", call.Min, call.Max)
	case h.bodyBytes < 0:
		return nil, h.refuse(protocol.CodeMalformed, "it is shorter than its header")
	}
	return call, nil
}

// refuseLarge answers a request that is too large with an error, because clients would treat a closed connection as a
// temporary fault. That works only if the answer has an error code for the whole request; otherwise it returns why,
// which ends the connection. unread is how many bytes of the body are still to be skipped.
func (c *conn) refuseLarge(h header, e *exchange, unread int64, why error) error {
	resp := h.key.Response()
	resp.SetVersion(h.version)
	if h.key == kmsg.ApiVersions || unread > api.FrameBytesMax || !failWhole(resp, api.InvalidRequest) {
		return why
	}

	c.tls.SetReadDeadline(deadline(int(unread)))
	_, err := io.CopyN(io.Discard, c.tls, unread)
	e.answer = resp
	e.request.Release()
	e.request.Explain(api.InvalidRequest, why)
	return err
}

// read reads the body of a request, decodes it and starts its handler. Each step reserves its memory before it
// allocates. An error ends the connection. A request that is too large gets an answer instead, if its kind has an error
// code for the whole request.
func (c *conn) read(h header, e *exchange) error {
	call, err := c.lookUp(h)
	if err != nil {
		return err
	}
	if limit := c.BytesMax(call); h.bodyBytes > int64(limit) {
		return c.refuseLarge(h, e, h.bodyBytes, h.refuse(protocol.CodeTooLarge,
			"it has %d bytes, and the limit is %d; send smaller requests", h.bodyBytes, limit))
	}

	e.request.Right = call.Right
	if err := e.request.ReserveFrame(int(h.bodyBytes)); err != nil {
		return err
	}

	// Produce has copied its records when start returns. Other handlers may keep parts of their requests.
	pooled := h.key == kmsg.Produce
	body, err := c.readBody(int(h.bodyBytes), pooled)
	if err != nil {
		return err
	}
	if pooled {
		defer freeBody(body)
	}

	c.requests++
	c.received += uint64(headerBytes + len(body))
	c.Caller().CountRequest("KAFKA_" + h.key.Name())
	if !call.Supports(h.version) { // lookUp lets only ApiVersions get here.
		e.answer = unsupportedAPIVersions()
		return nil
	}

	req, entries, err := decode(h, slices.Clip(body), e.request)
	if fail := apierror.As(err); fail != nil && fail.Code() == protocol.CodeTooLarge {
		return c.refuseLarge(h, e, 0, err)
	} else if err != nil {
		return err
	}

	// ApiVersions is answered even without a leader. It needs no right, and if the connection ended here, clients would
	// conclude that the broker is too old for this request.
	if h.key != kmsg.ApiVersions {
		if err := cmp.Or(c.Session.CheckQuorum(), c.requireLeader(h.key, e.request)); err != nil {
			if h.key == kmsg.Metadata && h.version == 0 {
				tick.Pause(c.Session.Context(), probePause)
			}
			return err
		}
		c.served = true
	}

	e.isProduce = h.key == kmsg.Produce
	if e.isProduce && !c.produces.add() {
		return apierror.ErrShutdown
	}

	c.start(call.Handler, e, req, entries)
	return nil
}

// probePause delays the end of a connection after version 0 of Metadata. kafka-python sends that before it reads the
// answer to ApiVersions, and drops the answer if the connection has ended. It then takes the broker for Kafka 0.9.
const probePause = time.Second

// requireLeader ends the connection if a request meets a node without a leader, so that its client asks another node.
//
// An idle connection stays. If a Java client loses all its connections while the old leader is frozen, it dials only
// that node for minutes, and asks nobody for the new one. That is also the reason for the two exceptions.
func (c *conn) requireLeader(key kmsg.Key, r *api.Request) error {
	// The handler waits for the next leader, and requires one only after that. A client that has just connected would
	// wait in vain at a leader that was cut off.
	if key == kmsg.Metadata && c.served {
		return nil
	}

	// A consumer that reads from followers may have no idle connection. Its fetches get an error instead.
	if key == kmsg.Fetch && api.ConnState[api.Software](r).Name == api.JavaClient {
		self, leader := c.Caller().Nodes()
		if self != leader && c.Caller().ReadSettings().TakesPart() {
			return nil
		}
	}

	return r.RequireLeader()
}

// decode counts the entries of a request, waits until they fit the identity's budget, and decodes them.
func decode(h header, body []byte, r *api.Request) (_ kmsg.Request, entries int, _ error) {
	req := h.key.Request()
	req.SetVersion(h.version)
	s := scanner{rest: body, version: h.version, entriesMax: int64(r.EntriesMax())}

	var fields []byte
	err := guard.Decode(guard.KafkaRequest, func() error {
		r.ClientID = s.header(req.IsFlexible())
		fields = s.rest
		s.fields(layouts[h.key])
		return nil
	})
	switch {
	case err != nil:
		return nil, 0, h.refuse(protocol.CodeMalformed, "%v", err)
	case s.entries > s.entriesMax: // This sets failed too, so it is checked first.
		return nil, 0, h.refuse(protocol.CodeTooLarge,
			"it lists more than %d topics, partitions or other entries; send smaller requests", s.entriesMax)
	case s.failed:
		return nil, 0, h.refuse(protocol.CodeMalformed, "a field is longer than the request")
	}
	if err := r.ReserveEntries(int(s.entries)); err != nil {
		return nil, 0, err
	}

	// kmsg gets only the bytes that the scanner has checked.
	err = guard.Decode(guard.KafkaRequest, func() error { return req.ReadFrom(fields[:len(fields)-len(s.rest)]) })
	if err != nil {
		return nil, 0, h.refuse(protocol.CodeMalformed, "%v", err)
	}
	return req, int(s.entries), nil
}

// start runs the first part of a handler, on readLoop. Unless the handler is pipelined, the next request waits until
// this one is complete.
func (c *conn) start(h api.Handler, e *exchange, req kmsg.Request, entries int) {
	r := e.request
	e.answer, e.subject = req.ResponseKind(), subjectOf(req)
	e.finish = h.Start(c.Session.Context(), r, req, e.answer)
	if h.Pipelined {
		// The handler is done with the request's bytes. From now on only the pending answer takes memory.
		r.Defer(c.Session.CountUnsent(entries * api.EntryBytes))
		r.Release()
		return
	}

	done := make(chan struct{})
	r.Defer(func() { close(done) })
	c.running = done
}

// Scan returns the number of entries in a request's frame, and whether its layout covers exactly its bytes. The
// tests compare the layouts with kmsg through it. The frame must have its whole header.
func Scan(q kmsg.Request, frame []byte) (entries int, exact bool) {
	s := scanner{rest: frame[headerBytes:], version: q.GetVersion(), entriesMax: api.EntriesMin}
	s.header(q.IsFlexible())
	s.fields(layouts[kmsg.Key(q.Key())])
	return int(s.entries), !s.failed && len(s.rest) == 0
}
