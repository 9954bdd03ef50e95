package cli

import (
	"errors"
	"io"
)

// errInterrupted gives the exit code ExitInterrupt, even if the caller takes it for a fault of the input.
var errInterrupted = errors.New("interrupted")

// InterruptibleStdin returns standard input as a reader that fails after a signal to stop. A plain read of a terminal
// or a pipe would go on waiting.
func (a *App) InterruptibleStdin() io.Reader {
	if IsRegularFile(a.Stdin) {
		return a.Stdin
	}
	return &interruptibleReader{next: a.Stdin, interrupted: a.Interrupted}
}

// IsRegularFile reports whether a stream is a regular file. Reading one never waits for a writer, and consumes nothing.
func IsRegularFile(stream any) bool {
	f, ok := FileOf(stream)
	if !ok {
		return false
	}

	info, err := f.Stat()
	return err == nil && info.Mode().IsRegular()
}

type interruptibleReader struct {
	next        io.Reader
	interrupted <-chan struct{}
}

// Read reads into a buffer of its own, because an abandoned read must not write to p later.
func (r *interruptibleReader) Read(p []byte) (int, error) {
	buffer := make([]byte, min(len(p), 64<<10))
	var n int
	var err error

	done := make(chan struct{})
	go func() {
		defer close(done)
		n, err = r.next.Read(buffer)
	}()

	select {
	case <-done:
		return copy(p, buffer[:n]), err
	case <-r.interrupted:
		return 0, errInterrupted
	}
}
