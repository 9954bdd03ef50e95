package api

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/internal/bom"
	"github.com/waxwing-mq/waxwing/internal/guard"
	"github.com/waxwing-mq/waxwing/protocol"
)

// jsonBytesMax limits the body that ReadJSON reads.
const jsonBytesMax = 2 << 20

// smallBodyBytes is how much of a body may be read without a reservation. The server has already counted that much as
// memory of the open request.
const smallBodyBytes = 64 << 10

// bodyCopies is how often a record is copied on its way from a body to the log.
const bodyCopies = 3

// ReadBody reads and decompresses a body of at most bytesMax bytes. It first waits until the identity's memory budget
// has room for the body, except for a small, uncompressed one without a Content-Length. The reservation lasts until the
// handler returns.
func (r *Request) ReadBody(bytesMax int) (body []byte, err error) {
	size := bytesMax // the worst case, for a body that is compressed or has no Content-Length
	sizeKnown := r.ContentLength > 0 && r.encoding.open == nil
	switch {
	case r.ContentLength == 0:
		return nil, nil
	case r.ContentLength > int64(bytesMax):
		return nil, bodyTooLarge(bytesMax)
	case sizeKnown:
		size = int(r.ContentLength)
	}

	// A request must never wait for memory while it holds some, so a second call first ends the earlier reservation.
	r.releaseBody()

	source := r.Body

	// Most bodies without a Content-Length are small, and should not reserve memory for the limit. So read the start
	// first, and reserve only if more may follow.
	if r.ContentLength < 0 && r.encoding.open == nil {
		head, err := io.ReadAll(io.LimitReader(source, smallBodyBytes))
		if err != nil {
			return nil, bodyIncomplete(err)
		}
		if len(head) < min(smallBodyBytes, bytesMax) {
			return head, nil
		}
		source = io.NopCloser(io.MultiReader(bytes.NewReader(head), source))
	}

	keepReserved, err := r.Session.ReserveAtMost(r.Context(), r.memoryOf(size)+r.encoding.memoryBytes)
	if err != nil {
		return nil, err
	}
	r.release = func() { keepReserved(0) }

	if sizeKnown {
		body = make([]byte, size)
		_, err = io.ReadFull(r.Body, body)
	} else {
		err = guard.Decode(guard.HTTPBody, func() error {
			body, err = r.encoding.readAll(source, bytesMax)
			return err
		})
		keepReserved(r.memoryOf(cap(body))) // the size is known now, so give back the rest of the reservation
	}

	_, tooLarge := errors.AsType[*http.MaxBytesError](err)
	switch {
	case tooLarge:
		return nil, bodyTooLarge(bytesMax)
	case err != nil && r.encoding.open != nil:
		return nil, apierror.Invalid("the body cannot be decompressed: %v; check its Content-Encoding", err)
	case err != nil:
		return nil, bodyIncomplete(err)
	}

	return body, nil
}

// memoryOf returns the memory that a body of this size needs until its records are stored. The copies count only if the
// node has a memory limit.
func (r *Request) memoryOf(bytes int) int {
	if l := r.Session.Caller().Limits; l.MemoryBytes > 0 { // a handler converts up to a batch at a time
		return bytes + bodyCopies*min(bytes, l.BatchBytes)
	}
	return bytes
}

func bodyIncomplete(err error) error {
	return apierror.Invalid("the body is incomplete: %v; send the request again", err)
}

func bodyTooLarge(bytesMax int) error {
	return apierror.Rejected(protocol.CodeTooLarge,
		fmt.Sprintf("the body has more than %d bytes, which is the limit of this call; send less", bytesMax))
}

func (r *Request) releaseBody() {
	if r.release != nil {
		r.release()
		r.release = nil
	}
}

// ReadJSON decodes the body into v, whatever its content type. It refuses unknown fields. An empty body leaves v as
// it is.
func (r *Request) ReadJSON(v any) error { return r.ReadJSONUpTo(jsonBytesMax, v) }

// ReadJSONUpTo is ReadJSON with another limit in bytes.
func (r *Request) ReadJSONUpTo(bytesMax int, v any) error {
	body, err := r.ReadBody(bytesMax)
	if err != nil || len(body) == 0 {
		return err
	}

	d := json.NewDecoder(bom.NewReader(bytes.NewReader(body)))
	d.DisallowUnknownFields()
	err = guard.Decode(guard.JSON, func() error { return d.Decode(v) })
	if err != nil {
		return apierror.Invalid("the body is not the JSON that this call expects: %.200s; see %s", err, documentPath)
	}
	if _, err := d.Token(); err != io.EOF {
		return apierror.Invalid("the body must be one JSON value, but more follows at byte %d", d.InputOffset())
	}
	return nil
}
