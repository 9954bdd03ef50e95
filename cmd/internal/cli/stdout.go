package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"syscall"
)

// ErrOutputClosed means that the reader of standard output has gone. It does not wrap EPIPE, which a connection
// returns too.
var ErrOutputClosed = errors.New("standard output was closed before everything was written to it; check why the next " +
	"program in the pipe has ended")

// Work says what a command is for. That decides what happens when the reader of its output goes away.
type Work int

const (
	// PrintsReport is for a command that prints and ends. It continues without its reader, because its exit code may be a
	// result in itself, as with doctor. It is the zero value because help is printed before any command runs.
	PrintsReport Work = iota

	// PrintsStream is for a command that prints for as long as somebody reads. Then it ends quietly.
	PrintsStream

	// Acts is for every other command. Such a command fails if its reader goes away, because its output may be the only
	// copy of a token or a backup.
	Acts
)

// watchedOutput is standard output. It remembers a failed write, so that no command or library can drop the error.
type watchedOutput struct {
	app  *App
	next io.Writer

	mu     sync.Mutex
	failed error // Guarded by mu.
}

// WatchOutput makes Report fail if a write to standard output has failed. Call it before the command runs.
func (a *App) WatchOutput() {
	a.Stdout = &watchedOutput{app: a, next: a.Stdout}
}

func (w *watchedOutput) Write(p []byte) (int, error) {
	if line := w.app.waiting; line != nil && !line.besideOutput {
		w.app.endWaiting()
	}

	n, err := w.next.Write(p)
	switch {
	case err == nil:
		return n, nil
	case !errors.Is(err, syscall.EPIPE):
		err = fmt.Errorf("standard output: %w", err)
	case w.app.Work == PrintsReport:
		return len(p), nil
	default:
		err = ErrOutputClosed
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.failed = err

	return n, err
}

// withOutputError combines a command's error with any failed write to standard output. For a command that prints a
// stream, a closed output is a normal end.
func (a *App) withOutputError(err error) error {
	if w, ok := a.Stdout.(*watchedOutput); ok && err == nil {
		w.mu.Lock()
		err = w.failed
		w.mu.Unlock()
	}

	if a.Work == PrintsStream && !hasOtherCause(err) {
		return nil
	}
	return err
}

// hasOtherCause reports whether an error has a cause besides a closed output. errors.Is would overlook a failure that
// is joined with ErrOutputClosed.
func hasOtherCause(err error) bool {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return slices.ContainsFunc(joined.Unwrap(), hasOtherCause)
	}
	if cause := errors.Unwrap(err); cause != nil {
		return hasOtherCause(cause)
	}
	return err != nil && !errors.Is(err, ErrOutputClosed)
}

// FileOf returns the file behind a standard stream, if there is one.
func FileOf(stream any) (*os.File, bool) {
	switch w := stream.(type) {
	case *watchedOutput:
		stream = w.next
	case *StderrQueue:
		stream = w.next
	}

	f, ok := stream.(*os.File)
	return f, ok
}
