package web

import (
	"net/http"

	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
)

// What package http holds for an open request, besides the text of its headers and its unread body.
const (
	requestBytes     = 16 << 10 // with its goroutine and its buffers
	headerEntryBytes = 128
)

// refusedBytesMax bounds the open requests of an identity that no session counts. They only wait for their answers.
const refusedBytesMax = 2 << 20

// memoryOf estimates the memory of a request before its handler runs.
func memoryOf(r *http.Request) int {
	bytes := requestBytes + 2*len(r.RequestURI) + len(r.Host) + len(r.Method) + headerEntryBytes*len(r.Trailer)
	for name, values := range r.Header {
		for _, value := range values {
			bytes += headerEntryBytes + len(name) + len(value)
		}
	}
	if r.ContentLength < 0 || len(r.Trailer) > 0 {
		return bytes + streamWindowBytes
	}
	return bytes + int(min(r.ContentLength, streamWindowBytes))
}

// count counts a request against its identity until release is called. It returns the handler for the request, which
// refuses it if the identity has too many. If the identity does not even read those answers, the connection is closed.
func (s *Server) count(c *conn, r *http.Request) (_ http.Handler, release func()) {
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
