package guard_test

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/internal/guard"
)

func faultyDecoder() error { panic(guard.Injected) }

func changeSharedState() error { return faultyDecoder() }

var boundary = guard.Boundary{Decoder: guard.HTTP, Stateless: []string{"internal/guard_test.faulty"}, Abort: io.EOF}

func TestPanicBecomesAnErrorWithItsStack(t *testing.T) {
	var seen []*guard.PanicError
	stop := guard.Observe(func(p *guard.PanicError) { seen = append(seen, p) })
	errs := []error{guard.Decode(guard.JSON, faultyDecoder), boundary.Run(faultyDecoder)}
	aborted := boundary.Run(func() error { panic(io.EOF) })
	stop()
	guard.Decode(guard.JSON, faultyDecoder)

	if len(seen) != len(errs) || aborted != io.EOF {
		t.Fatalf("observed %v, want %v; the abort returned %v", seen, errs, aborted)
	}
	for i, err := range errs {
		if !errors.Is(err, seen[i]) || !strings.Contains(seen[i].Stack, "faultyDecoder") {
			t.Errorf("got %v, want the panic of faultyDecoder; its stack is:\n%s", err, seen[i].Stack)
		}
	}
}

func TestDecoderThatPanickedIsNotUsedAgain(t *testing.T) {
	pool := guard.NewPool(guard.Zstd, func() *bool { return new(bool) })

	for range 2*runtime.GOMAXPROCS(0) + 1 {
		pool.Decode(func(panicked *bool) error {
			if *panicked {
				t.Error("got a decoder that has panicked")
			}
			*panicked = true
			return faultyDecoder()
		})
	}
}

func TestSomePanicsEndTheProcess(t *testing.T) {
	const variable = "WAXWING_TEST_PANIC"
	cases := map[string]func(){ // by a text that the process must print
		"has not injected":  func() { guard.Decode(guard.JSON, func() error { panic("a real bug") }) },
		"changeSharedState": func() { boundary.Run(changeSharedState) },
	}

	if run := cases[os.Getenv(variable)]; run != nil {
		defer func() { _ = recover() }() // This is what net/http does.
		run()
		return
	}

	for want := range cases {
		child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), variable+"="+want)
		out, err := child.CombinedOutput()
		if err == nil || !strings.Contains(string(out), want) {
			t.Errorf("the process ended with %v, want a crash with %q:\n%s", err, want, out)
		}
	}
}
