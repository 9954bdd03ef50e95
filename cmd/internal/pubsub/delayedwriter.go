package pubsub

import (
	"bufio"
	"io"
	"sync"
	"time"
)

// flushDelay is how long output may wait for more. It saves a system call for each record of a backlog.
const flushDelay = time.Millisecond

// delayedWriter buffers output, and flushes it shortly after it was written.
type delayedWriter struct {
	onError func(error)

	mu    sync.Mutex
	out   *bufio.Writer // Guarded by mu.
	timer *time.Timer   // Guarded by mu. It is nil unless a flush is pending.
}

// newDelayedWriter returns a writer to w. If a delayed flush fails, another goroutine calls onError.
func newDelayedWriter(w io.Writer, onError func(error)) *delayedWriter {
	return &delayedWriter{onError: onError, out: bufio.NewWriterSize(w, outputBufferBytes)}
}

func (w *delayedWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.timer == nil {
		w.timer = time.AfterFunc(flushDelay, w.Flush)
	}
	return w.out.Write(p)
}

// Flush writes what is buffered now.
func (w *delayedWriter) Flush() {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.timer != nil {
		w.timer.Stop()
		w.timer = nil
	}
	if err := w.out.Flush(); err != nil {
		w.onError(err)
	}
}
