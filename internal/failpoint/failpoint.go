package failpoint

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
)

// EnvVar is the variable that ArmFromEnv reads. It lists "point=action[@n]", separated by commas. The action happens
// the n-th time that the point is reached; the default is 1.
const EnvVar = "WAXWING_TEST_FAULT"

// Action is what happens at a point.
type Action string

// Actions.
const (
	Error       Action = "error"        // Before fails; the step is not done
	ErrorDone   Action = "error-done"   // After fails; the step was done
	CrashBefore Action = "crash-before" // SIGKILL before the step
	CrashAfter  Action = "crash-after"  // SIGKILL after the step
	PanicBefore Action = "panic-before"
	PanicAfter  Action = "panic-after"
	StopBefore  Action = "stop-before" // SIGSTOP before the step; SIGCONT resumes it
	StopAfter   Action = "stop-after"  // SIGSTOP after the step
	Hang        Action = "hang"        // Before does not return until Release or Disarm
)

// Failures lists the actions that fail a step or end the process, for tables.
func Failures() []Action {
	return []Action{Error, ErrorDone, CrashBefore, CrashAfter, PanicBefore, PanicAfter}
}

// Actions lists every action.
func Actions() []Action {
	return append(Failures(), StopBefore, StopAfter, Hang)
}

// ErrInjected is what a failing point returns.
var ErrInjected = errors.New("injected fault")

// plan is one armed point.
type plan struct {
	action Action
	left   int // hits until it acts
}

// armed is false until Arm and after Disarm, so that a point costs no lock in production.
var (
	armed atomic.Bool
	mu    sync.Mutex
	plans map[string]*plan // Guarded by mu.
	hung  []chan struct{}  // Guarded by mu. Closed by Release and Disarm.
)

// Arm makes an action happen once, the n-th time that a point is reached. n counts from 1.
func Arm(point string, action Action, n int) {
	mu.Lock()
	defer mu.Unlock()
	if plans == nil {
		plans = map[string]*plan{}
	}
	plans[point] = &plan{action: action, left: max(n, 1)}
	armed.Store(true)
}

// Disarm turns every point off.
func Disarm() {
	mu.Lock()
	defer mu.Unlock()
	plans = nil
	armed.Store(false)
	releaseLocked()
}

// Release ends every Hang. Points that have not acted stay on.
func Release() {
	mu.Lock()
	defer mu.Unlock()
	releaseLocked()
}

func releaseLocked() {
	for _, c := range hung {
		close(c)
	}
	hung = nil
}

// ArmFromEnv arms the points in EnvVar. Only test binaries call it.
func ArmFromEnv() error {
	text := os.Getenv(EnvVar)
	if text == "" {
		return nil
	}

	for item := range strings.SplitSeq(text, ",") {
		point, rest, ok := strings.Cut(item, "=")
		action, count, counted := strings.Cut(rest, "@")
		n := 1
		if counted {
			var err error
			if n, err = strconv.Atoi(count); err != nil {
				return fmt.Errorf("%s: %q: hit %q is not a number", EnvVar, item, count)
			}
		}

		if !ok || !slices.Contains(Actions(), Action(action)) {
			return fmt.Errorf("%s: %q: want point=action[@n], with an action of %v", EnvVar, item, Actions())
		}
		Arm(point, Action(action), n)
	}

	return nil
}

// Before is called before a step. After an error the step must not run.
func Before(point string) error {
	if !armed.Load() {
		return nil
	}

	switch hit(point, Error, CrashBefore, PanicBefore, StopBefore, Hang) {
	case Error:
		return fmt.Errorf("%s: %w", point, ErrInjected)
	case CrashBefore:
		die()
	case PanicBefore:
		panic("fault: before " + point)
	case StopBefore:
		stop()
	case Hang:
		hang()
	}

	return nil
}

// hang waits for Release or Disarm.
func hang() {
	c := make(chan struct{})
	mu.Lock()
	hung = append(hung, c)
	mu.Unlock()
	<-c
}

// After is called after a step. An error simulates a step that took effect but reported a failure.
func After(point string) error {
	if !armed.Load() {
		return nil
	}

	switch hit(point, ErrorDone, CrashAfter, PanicAfter, StopAfter) {
	case ErrorDone:
		return fmt.Errorf("%s (done): %w", point, ErrInjected)
	case CrashAfter:
		die()
	case PanicAfter:
		panic("fault: after " + point)
	case StopAfter:
		stop()
	}

	return nil
}

// Step runs a step between its two points.
func Step(point string, step func() error) error {
	if err := Before(point); err != nil {
		return err
	}
	if err := step(); err != nil {
		return err
	}
	return After(point)
}

// Sequence runs steps until one fails. The zero value is ready.
type Sequence struct {
	Err error // the error of the step that failed
}

// Step runs a step between its two points, unless an earlier one has failed.
func (s *Sequence) Step(point string, step func() error) {
	if s.Err == nil {
		s.Err = Step(point, step)
	}
}

// hit counts that a point was reached, and returns its action if that is due now, or else "". It counts only if the
// action is one of wanted, so that Before and After do not both count the same step.
func hit(point string, wanted ...Action) Action {
	mu.Lock()
	defer mu.Unlock()

	p := plans[point]
	if p == nil || !slices.Contains(wanted, p.action) {
		return ""
	}

	p.left--
	if p.left == 0 {
		delete(plans, point)
		return p.action
	}
	return ""
}

// die ends the process as a power cut would: nothing is flushed, nothing deferred runs.
func die() {
	_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
	select {}
}
