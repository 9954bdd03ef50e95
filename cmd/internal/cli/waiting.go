package cli

import (
	"fmt"
	"os"
	"sync/atomic"
	"time"
)

// waitingDelay is how long a command can be silent before it shows that it is waiting.
const waitingDelay = time.Second

const waitingForCluster = "waiting for the cluster"

// waitingLine is the progress of a command that shows none of its own. It ends when the command prints its result, asks
// a question or starts its own progress. A nil waitingLine shows nothing.
type waitingLine struct {
	progress     atomic.Pointer[Progress]
	besideOutput bool // standard output does not end the line
}

// ShowWaiting makes a terminal show when the command has been waiting for the cluster for a while. Call it before the
// command runs, and only if it does not wait for input or for records.
func (a *App) ShowWaiting() { a.waiting = &waitingLine{} }

// ShowWaitingBesideOutput is ShowWaiting for a command that prints while it works. It has no effect if the output may
// reach the terminal, also through a pipe.
func (a *App) ShowWaitingBesideOutput() {
	f, ok := FileOf(a.Stdout)
	if !ok || IsTerminal(a.Stdout) || !IsTerminal(a.Stderr) { // Otherwise each record would repeat the last check.
		return
	}

	info, err := f.Stat()
	if err == nil && info.Mode()&(os.ModeNamedPipe|os.ModeSocket) == 0 {
		a.waiting = &waitingLine{besideOutput: true}
	}
}

func (a *App) beginWaiting(text string) {
	a.endWaiting()
	if a.waiting != nil && a.showsProgress() {
		a.waiting.progress.Store(a.startProgress(text, a.progressColumns(), waitingDelay))
	}
}

// Waitingf says what the command is waiting for. Unlike a Progress, the line makes way for output and questions.
func (a *App) Waitingf(format string, values ...any) {
	if a.waiting == nil {
		return
	}

	if p := a.waiting.progress.Load(); p != nil {
		p.Setf(format, values...)
		return
	}
	a.beginWaiting(fmt.Sprintf(format, values...))
}

func (a *App) endWaiting() {
	if a.waiting == nil {
		return
	}
	if p := a.waiting.progress.Swap(nil); p != nil {
		p.Stop()
	}
}

// eraseWaiting makes room for a note. The next update draws the line again.
func (a *App) eraseWaiting() {
	if a.waiting == nil {
		return
	}
	if p := a.waiting.progress.Load(); p != nil {
		p.erase()
	}
}
