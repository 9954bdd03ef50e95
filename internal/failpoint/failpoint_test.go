package failpoint_test

import (
	"errors"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/waxwing-mq/waxwing/internal/failpoint"
)

func TestMain(m *testing.M) {
	if os.Getenv("WAXWING_TEST_CHILD") != "" {
		child()
		return
	}
	os.Exit(m.Run())
}

// child takes one step and says how far it came by its exit code.
func child() {
	if err := failpoint.ArmFromEnv(); err != nil {
		os.Exit(9)
	}
	err := failpoint.Step("step", func() error {
		os.Stdout.WriteString("done")
		return nil
	})
	if err != nil {
		os.Exit(3)
	}
	os.Exit(0)
}

// TestActions runs each action in a process of its own.
func TestActions(t *testing.T) {
	for _, c := range []struct {
		action failpoint.Action
		done   string
		killed bool
		code   int
	}{
		{failpoint.Error, "", false, 3},
		{failpoint.ErrorDone, "done", false, 3},
		{failpoint.CrashBefore, "", true, 0},
		{failpoint.CrashAfter, "done", true, 0},
		{failpoint.PanicBefore, "", false, 2},
		{failpoint.PanicAfter, "done", false, 2},
	} {
		t.Run(string(c.action), func(t *testing.T) {
			cmd := exec.Command(os.Args[0])
			cmd.Env = append(os.Environ(), "WAXWING_TEST_CHILD=1", failpoint.EnvVar+"=step="+string(c.action))
			out, err := cmd.Output()
			var exit *exec.ExitError
			if !errors.As(err, &exit) {
				t.Fatalf("child ended with %v, want a failure", err)
			}

			status := exit.Sys().(syscall.WaitStatus)
			if string(out) != c.done || status.Signaled() != c.killed || (!c.killed && exit.ExitCode() != c.code) {
				t.Errorf("output %q, killed %v, code %d", out, status.Signaled(), exit.ExitCode())
			}
		})
	}
}

func TestNthHit(t *testing.T) {
	defer failpoint.Disarm()
	failpoint.Arm("p", failpoint.Error, 3)
	for i := 1; i <= 4; i++ {
		err := failpoint.Before("p")
		if got := errors.Is(err, failpoint.ErrInjected); got != (i == 3) {
			t.Errorf("hit %d: %v", i, err)
		}
	}
	if err := failpoint.Before("other"); err != nil {
		t.Error(err)
	}
}

func TestBadEnv(t *testing.T) {
	for _, text := range []string{"p", "p=explode", "p=error@x"} {
		t.Setenv(failpoint.EnvVar, text)
		if err := failpoint.ArmFromEnv(); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}

func TestOffCostsNothing(t *testing.T) {
	if n := testing.AllocsPerRun(1000, func() { _ = failpoint.Before("p") }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
