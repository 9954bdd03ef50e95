package web

import (
	"io"
	"net/http"
	"slices"
	"sync/atomic"
	"time"
)

// A request may take any time, but the client must make progress.
const (
	progressTimeout = 30 * time.Second // for one read of the body, or one piece of the response
	writePieceBytes = 64 << 10         // bytes of the response that are written under one timeout
)

// serveWithDeadlines runs a handler, and fails each of its reads and writes that takes longer than progressTimeout.
func serveWithDeadlines(h http.Handler, w http.ResponseWriter, r *http.Request) {
	control := http.NewResponseController(w)
	in := &timedBody{ReadCloser: r.Body, watchdog: watchdog{setDeadline: control.SetReadDeadline}}
	setDeadlines := func(at time.Time) error {
		// An HTTP/1 server reads the rest of the request body before it answers, so a write can also block in a read. A read
		// deadline that has expired must not be extended.
		if r.ProtoMajor == 1 && !in.expired.Load() {
			control.SetReadDeadline(at)
		}
		return control.SetWriteDeadline(at)
	}

	out := &timedWriter{ResponseWriter: w, watchdog: watchdog{setDeadline: setDeadlines}}
	timed := *r
	timed.Body = in
	h.ServeHTTP(out, &timed)

	// With HTTP/2, flush before returning. If the client does not read the answer, the request then still counts against
	// the memory of its identity.
	if r.ProtoMajor > 1 && !out.expired.Load() {
		out.FlushError()
	}

	// net/http sends the buffered rest of the response after this function returns, when no watchdog runs.
	if !out.expired.Load() {
		_ = setDeadlines(time.Now().Add(progressTimeout))
	}
}

// watchdog interrupts an operation that takes longer than progressTimeout. It runs a timer, and sets a deadline in the
// past only if the timer fires. With HTTP/2 that is much cheaper than setting and clearing a deadline for each
// operation.
type watchdog struct {
	setDeadline func(time.Time) error
	timer       *time.Timer
	fired       chan struct{}
	expired     atomic.Bool
}

func (w *watchdog) start() {
	if w.timer != nil {
		w.timer.Reset(progressTimeout)
		return
	}
	w.fired = make(chan struct{})
	w.timer = time.AfterFunc(progressTimeout, func() {
		w.expired.Store(true)
		_ = w.setDeadline(time.Unix(1, 0))
		w.fired <- struct{}{}
	})
}

func (w *watchdog) stop() {
	if !w.timer.Stop() {
		<-w.fired // setDeadline must not outlive the handler
	}
}

// timedBody is a request body with a time limit on each read.
type timedBody struct {
	io.ReadCloser
	watchdog
}

func (b *timedBody) Read(p []byte) (int, error) {
	b.start()
	defer b.stop()
	return b.ReadCloser.Read(p)
}

// timedWriter is a response with a time limit on each piece that is written, and on each flush.
type timedWriter struct {
	http.ResponseWriter
	watchdog
}

func (w *timedWriter) Write(p []byte) (written int, err error) {
	for piece := range slices.Chunk(p, writePieceBytes) {
		w.start()
		n, err := w.ResponseWriter.Write(piece)
		w.stop()
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

func (w *timedWriter) FlushError() error {
	w.start()
	defer w.stop()
	return http.NewResponseController(w.ResponseWriter).Flush()
}

func (w *timedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
