package records

import (
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/recordjson"
)

const (
	// writeBytes is how much output is gathered for one write. With one more record it mostly fits four TLS records.
	writeBytes = 62 << 10

	// partitionsPerID bounds the cost of event ids, whose size grows with the number of partitions. With up to this many
	// partitions, every record has an id. With N times as many, every Nth record has one.
	partitionsPerID = 256

	// silenceMax is the longest time for which an event stream sends nothing.
	silenceMax = 15 * time.Second

	progressInterval = time.Second
)

// output is the response to a read: lines, or an event stream. After the first error it writes nothing more.
type output struct {
	w           http.ResponseWriter
	request     *api.Request
	cursor      *cursor
	eventStream bool
	encoder     recordjson.Encoder
	buf         []byte
	writes      int // writes to the client so far; after the first, the status is sent
	wroteAt     time.Time
	progressAt  time.Time // when the last progress event was written, or the read began
	withoutID   int       // records since the last id
	err         error
}

func newOutput(w http.ResponseWriter, r *api.Request, c *cursor, eventStream bool) *output {
	o := &output{w: w, request: r, cursor: c, eventStream: eventStream, wroteAt: time.Now(), progressAt: time.Now()}
	o.encoder.Drain = o.drain
	media := api.MediaNDJSON
	if eventStream {
		media = api.MediaEvents
		w.Header().Set("X-Accel-Buffering", "no") // else nginx holds events back until its buffer is full
	}
	w.Header().Set("Content-Type", media)
	return o
}

// writeRecord writes a record of the encoder's current batch. The cursor must already be past the record.
func (o *output) writeRecord(offset int64, r *batch.Record) {
	if o.eventStream {
		o.withoutID++
		if o.withoutID*partitionsPerID >= len(o.cursor.byKey) {
			o.appendID()
		}
		o.buf = append(o.buf, "data: "...)
	}

	o.buf = append(o.buf, '{')
	o.buf = o.encoder.Append(o.buf, offset, r)
	o.buf = append(o.buf, '}')
	o.endLine()
}

func (o *output) writeEvent(e *ReadEvent) {
	if o.eventStream {
		o.buf = fmt.Appendf(o.buf, "event: %s\ndata: ", e.Event)
	}
	o.buf = appendJSON(o.buf, e)
	o.endLine()
}

func (o *output) endLine() {
	if o.eventStream {
		o.buf = append(o.buf, '\n')
	}
	o.buf = o.drain(append(o.buf, '\n'))
}

// writeID adds the current position to an event stream, as an id without an event.
func (o *output) writeID() {
	if o.eventStream {
		o.appendID()
		o.buf = append(o.buf, '\n')
	}
}

// keepAlive sends the position if nothing was written for silenceMax. That also happens while the query filters out all
// records that arrive. It returns the time until it must be called again.
func (o *output) keepAlive() time.Duration {
	if left := silenceMax - time.Since(o.wroteAt); left > 0 {
		return left
	}
	o.writeID()
	o.flush()
	return silenceMax
}

// reportProgress sends a progress event, if one is due.
func (o *output) reportProgress() error {
	if o.cursor.behind == 0 || time.Since(o.progressAt) < progressInterval {
		return nil
	}

	token, err := o.cursor.token(o.request)
	if err != nil {
		return err
	}

	o.progressAt = time.Now()
	o.writeEvent(&ReadEvent{Event: "progress", Remaining: o.cursor.remaining(), Cursor: token})
	o.flush()
	return nil
}

func (o *output) appendID() {
	token, err := o.cursor.token(o.request)
	if err != nil {
		o.err = o.fail(err)
		return
	}
	o.buf = append(o.buf, "id: "...)
	o.buf = append(o.buf, token...)
	o.buf = append(o.buf, '\n')
	o.withoutID = 0
}

// drain writes buf if it is full, and returns the buffer to continue in.
func (o *output) drain(buf []byte) []byte {
	if len(buf) < writeBytes {
		return buf
	}
	o.write(buf)
	return buf[:0]
}

func (o *output) write(buf []byte) {
	if o.err == nil && len(buf) > 0 {
		o.writes++
		o.wroteAt = time.Now()
		o.err = writeCounted(o.w, o.request.Session, buf)
	}
}

// flush sends all output to the client. A reader that has caught up may be idle for long, so it drops its buffer.
func (o *output) flush() {
	o.write(o.buf)
	o.buf = o.buf[:0]
	if o.cursor.behind == 0 {
		o.buf = nil
	}
	if o.err == nil && o.writes > 0 { // flushing earlier would send the status 200, although an error may follow
		o.err = http.NewResponseController(o.w).Flush()
	}
}

// end completes the response.
func (o *output) end(withCursor bool) error {
	o.writeID()
	if withCursor || o.eventStream {
		token, err := o.cursor.token(o.request)
		if err != nil {
			return o.fail(err)
		}
		o.writeEvent(&ReadEvent{Event: "end", Cursor: token})
	}
	o.write(o.buf)
	return o.err
}

// fail tells the client about an error after the status was sent. It returns the error, which aborts the response, so
// that no client takes it for complete.
func (o *output) fail(err error) error {
	if o.writes > 0 && apierror.As(err) != nil {
		o.writeEvent(&ReadEvent{Event: "error", Error: new(api.ProblemOf(err))})
		o.flush()
	}
	return err
}

// writeCounted counts b against the identity's limit of unsent bytes until it is written.
func writeCounted(w http.ResponseWriter, s *mux.Session, b []byte) error {
	defer s.CountUnsent(cap(b))()
	_, err := w.Write(b)
	return err
}

func appendJSON(dst []byte, v any) []byte {
	text, _ := json.Marshal(v) // strings and numbers cannot fail
	return append(dst, text...)
}
