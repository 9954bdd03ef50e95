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
	writePiece      = 64 << 10
)

// serveWithDeadlines runs a handler, and fails each of its reads and writes that takes longer than progressTimeout.
func serveWithDeadlines(h http.Handler, w http.ResponseWriter, r *http.Request) {
	control := http.NewResponseController(w)
	in := &timedBody{ReadCloser: r.Body, watchdog: watchdog{setDeadline: control.SetReadDeadline}}
	setDeadlines := func(at time.Time) error {
		if r.ProtoMajor == 1 && !in.expired.Load() { // the server reads the rest of the body before it answers
			control.SetReadDeadline(at)
		}
		return control.SetWriteDeadline(at)
	}

	out := &timedWriter{ResponseWriter: w, watchdog: watchdog{setDeadline: setDeadlines}}
	timed := *r
	timed.Body = in
	h.ServeHTTP(out, &timed)
	if r.ProtoMajor > 1 && !out.expired.Load() {
		out.FlushError() // a request whose client takes no answer must still be counted
	}
	if !out.expired.Load() {
		_ = setDeadlines(time.Now().Add(progressTimeout)) // for what is still buffered
	}
}

// watchdog sets a deadline only once it has passed. With HTTP/2 that is much cheaper than setting and clearing one for
// each operation.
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

type timedBody struct {
	io.ReadCloser
	watchdog
}

func (b *timedBody) Read(p []byte) (int, error) {
	b.start()
	defer b.stop()
	return b.ReadCloser.Read(p)
}

type timedWriter struct {
	http.ResponseWriter
	watchdog
}

func (w *timedWriter) Write(p []byte) (written int, err error) {
	for piece := range slices.Chunk(p, writePiece) {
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
