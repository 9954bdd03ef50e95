package web

import (
	"net/http"

	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
)

// Estimates of the memory that net/http needs for an open request, besides the header text and the unread body.
const (
	requestBytes     = 16 << 10 // includes the request's goroutine and buffers
	headerEntryBytes = 128
)

// refusedBytesMax limits the memory of an identity's open requests that no session accounts for: refused requests, and
// those on connections without a session. Such requests only wait until the client reads the answer.
const refusedBytesMax = 2 << 20

// memoryOf estimates the memory of a request before its handler runs.
func memoryOf(r *http.Request) int {
	bytes := requestBytes + 2*len(r.RequestURI) + len(r.Host) + len(r.Method) + headerEntryBytes*len(r.Trailer)
	for name, values := range r.Header {
		for _, value := range values {
			bytes += headerEntryBytes + len(name) + len(value)
		}
	}

	// net/http buffers up to one flow-control window of the body before the handler reads any of it.
	if r.ContentLength < 0 || len(r.Trailer) > 0 {
		return bytes + streamWindowBytes
	}
	return bytes + int(min(r.ContentLength, streamWindowBytes))
}

// reserveMemory counts the memory of a request against its identity until release is called. It returns the handler for
// the request: the router, or a refusal if the identity has too many open requests. If the identity does not even read
// the refusals, reserveMemory closes the connection and aborts the request.
func (s *Server) reserveMemory(c *conn, r *http.Request) (_ http.Handler, release func()) {
	handler := s.router
	bytes := memoryOf(r)
	if c.session != nil {
		release, fail := c.session.Caller().Input.Open(bytes)
		if fail == nil {
			return handler, release
		}
		handler = api.Refusal(fail)
	}

	if !s.refusedBytes.add(c.peer.Principal, bytes, refusedBytesMax) {
		c.Close()
		panic(http.ErrAbortHandler)
	}
	return handler, func() { s.refusedBytes.remove(c.peer.Principal, bytes) }
}
