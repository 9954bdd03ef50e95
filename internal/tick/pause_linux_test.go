package tick_test

import (
	"os"
	"os/exec"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestPauseDoesNotCount stops a process that waits. Only the step of a second that the pause hits may be lost.
func TestPauseDoesNotCount(t *testing.T) {
	suite.Need(t, suite.Full)
	const limit, pause = 2 * time.Second, 2 * time.Second
	if os.Getenv("TICK_CHILD") == "" {
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env, child.Stdout = append(os.Environ(), "TICK_CHILD=1"), t.Output()
		if err := child.Start(); err != nil {
			t.Fatal(err)
		}

		for unix.Waitid(unix.P_PID, child.Process.Pid, new(unix.Siginfo), unix.WSTOPPED, nil) == unix.EINTR {
		}

		<-time.After(pause)
		child.Process.Signal(syscall.SIGCONT)
		if err := child.Wait(); err != nil {
			t.Error(err)
		}
		return
	}

	began, resumed := time.Now(), make(chan struct{})
	ctx, cancel := tick.WithTimeout(t.Context(), limit, nil)
	defer cancel()

	var waits sync.WaitGroup
	for name, wait := range map[string]func(){
		"Await":       func() { tick.Await(make(chan int), limit) },
		"WithTimeout": func() { <-ctx.Done() },
	} {
		waits.Go(func() {
			wait()
			<-resumed
			if took := time.Since(began); took < limit+pause-time.Second {
				t.Errorf("%s gave up after %v, of which the process was stopped for %v", name, took, pause)
			}
		})
	}

	<-time.After(limit / 20) // the timers run; the test also passes if they do not yet
	syscall.Kill(os.Getpid(), syscall.SIGSTOP)
	<-time.After(limit / 20) // another thread may get the signal
	close(resumed)
	waits.Wait()
}
