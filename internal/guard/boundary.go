package guard

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
)

const module = "github.com/waxwing-mq/waxwing/"

// Boundary guards code that decodes, but also calls functions that change shared state.
type Boundary struct {
	Decoder Decoder

	// Stateless lists the functions of this module that a panic may interrupt, as prefixes of their names without the
	// module's path. The libraries that they call may be interrupted, too.
	Stateless []string

	// Abort is a value with which the code panics on purpose. Run returns it as its error. It may be nil.
	Abort error
}

// Run is like Decode, but it ends the process if the panic has interrupted a function that is not stateless.
func (b *Boundary) Run(run func() error) (err error) {
	defer func() {
		value := recover()
		switch {
		case value == nil:
		case value == b.Abort:
			err = b.Abort
		case b.onlyStatelessInterrupted():
			err = Report(b.Decoder, fmt.Sprint(value), string(debug.Stack()))
		default:
			crash(fmt.Sprint(value), string(debug.Stack()))
		}
	}()

	panicIfInjected(b.Decoder)
	return run()
}

// onlyStatelessInterrupted examines the functions between the panic and Run. They are still on the stack while a
// deferred function runs.
func (b *Boundary) onlyStatelessInterrupted() bool {
	callers := make([]uintptr, 64)
	for runtime.Callers(0, callers) == len(callers) { // a full buffer may have cut off frames
		callers = make([]uintptr, 2*len(callers))
	}

	frames := runtime.CallersFrames(callers)
	for {
		frame, more := frames.Next()
		name, ours := strings.CutPrefix(frame.Function, module)
		if name == "internal/guard.(*Boundary).Run" {
			return true
		}
		if !more || ours && !b.isStateless(name) {
			return false
		}
	}
}

func (b *Boundary) isStateless(function string) bool {
	matches := func(prefix string) bool { return strings.HasPrefix(function, prefix) }
	return matches("internal/guard.") || slices.ContainsFunc(b.Stateless, matches)
}
