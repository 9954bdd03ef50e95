package wallclock_test

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/test/harness/wallclock"
)

// asChild in the environment makes the test binary answer each line with its wall clock and its elapsed time.
const asChild = "WALLCLOCK_TEST_CHILD"

func TestMain(m *testing.M) {
	if os.Getenv(asChild) == "" {
		m.Run()
		return
	}

	start := time.Now()
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		fmt.Println(time.Now().UnixNano(), int64(time.Since(start)))
	}
}

func TestOnlyTheWallClockOfARunningProgramMoves(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	self, err := os.Executable()
	must(err)

	clock := wallclock.New(t)
	child := exec.CommandContext(t.Context(), clock.Program(self))
	child.Env = append(os.Environ(), asChild+"=1")
	questions, err := child.StdinPipe()
	must(err)
	answers, err := child.StdoutPipe()
	must(err)

	start := time.Now()
	must(child.Start())

	for _, ahead := range []time.Duration{600 * time.Hour, -2 * time.Hour, 0} {
		clock.Set(ahead)
		earliest := time.Now().Add(ahead)
		fmt.Fprintln(questions)

		var wall int64
		var elapsed time.Duration
		_, err := fmt.Fscanln(answers, &wall, &elapsed)
		must(err)

		if got := time.Unix(0, wall); got.Before(earliest) || got.After(clock.Now()) {
			t.Errorf("%v ahead: the program reads %v, want %v", ahead, got, earliest)
		}
		if elapsed < 0 || elapsed > time.Since(start) {
			t.Errorf("%v ahead: %v have elapsed in the program, want at most %v", ahead, elapsed, time.Since(start))
		}
	}

	must(questions.Close())
	must(child.Wait())
}
