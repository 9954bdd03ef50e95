package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

// progressInterval is the time between two updates of the line. Shorter operations show nothing.
const progressInterval = 250 * time.Millisecond

// Progress shows in one line of a terminal what a long operation does, and for how long it has run. It is safe for
// concurrent use.
type Progress struct {
	a           *App
	stopDrawing func()

	mu    sync.Mutex
	text  string // Guarded by mu.
	shown int    // Guarded by mu. Length of the line on the screen.
}

// StartProgress shows progress on standard error, if that is a terminal and -q is not set. Call Stop before printing.
func (a *App) StartProgress(text string) *Progress {
	a.endWaiting()
	if !a.showsProgress() {
		return &Progress{a: a, stopDrawing: func() {}}
	}
	return a.startProgress(text, a.progressColumns(), 0)
}

func (a *App) showsProgress() bool { return !a.Flags.Quiet && IsTerminal(a.Stderr) }

func (a *App) progressColumns() int { return cmp.Or(width(a.Stderr), 80) }

// startProgress draws a line from the time on that delay has passed.
func (a *App) startProgress(text string, columns int, delay time.Duration) *Progress {
	p := &Progress{a: a, text: text}
	began := time.Now()
	p.stopDrawing = tick.Start(context.Background(), func(ctx context.Context) {
		for now := range tick.Every(ctx, progressInterval) {
			if now.Sub(began) < delay {
				continue
			}

			p.mu.Lock()
			line := fmt.Sprintf("[%v] %s", now.Sub(began).Truncate(time.Second), Printable(p.text))
			p.showLocked(fmt.Sprintf("%.*s", columns-1, line))
			p.mu.Unlock()
		}
	})
	return p
}

// showLocked replaces the line, and leaves the cursor at its beginning.
func (p *Progress) showLocked(line string) {
	if p.shown > 0 || line != "" {
		fmt.Fprintf(p.a.Stderr, "%-*s\r", p.shown, line)
		p.shown = utf8.RuneCountInString(line)
	}
}

// Setf says what the operation does now.
func (p *Progress) Setf(format string, values ...any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.text = fmt.Sprintf(format, values...)
}

// SetBytes says how far a step is. The total may be an estimate, or 0 if it is unknown.
func (p *Progress) SetBytes(step string, done, total uint64) {
	if total == 0 || done > total {
		p.Setf("%s: %v", step, Bytes(done))
		return
	}
	p.Setf("%s: %v of %v (%d %%)", step, Bytes(done), Bytes(total), done*100/total)
}

// Infof erases the line of progress and prints a note, as App.Infof does. The next update draws the line again.
func (p *Progress) Infof(format string, values ...any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.showLocked("")
	p.a.Infof(format, values...)
}

// Stop removes the line. It may be called more than once.
func (p *Progress) Stop() {
	p.stopDrawing()
	p.erase()
}

func (p *Progress) erase() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.showLocked("")
}

// Reader returns a reader that shows how much of r was read. If r is a file, it also shows the total.
func (p *Progress) Reader(step string, r io.Reader) io.Reader {
	counter := &byteCounter{p: p, step: step}
	if f, ok := r.(*os.File); ok {
		if info, err := f.Stat(); err == nil {
			counter.total = uint64(info.Size())
		}
	}
	return io.TeeReader(r, counter)
}

type byteCounter struct {
	p           *Progress
	step        string
	done, total uint64
}

func (c *byteCounter) Write(b []byte) (int, error) {
	c.done += uint64(len(b))
	c.p.SetBytes(c.step, c.done, c.total)
	return len(b), nil
}
