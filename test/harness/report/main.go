// Command report runs a `go test` command, and prints what failed and what was skipped. go test itself shows skips only
// among the output of all other tests. Usage:
//
//	report go test ./...
//
// Each skipped test gets a line "SKIP PACKAGE TEST: REASON", unless it belongs to a later suite.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
)

const module = "github.com/waxwing-mq/waxwing/"

func main() {
	if err := run(os.Args[1], os.Args[2:]); err != nil {
		fmt.Fprintln(os.Stderr, "report:", err)
		os.Exit(1)
	}
}

func run(name string, args []string) error {
	cmd := exec.Command(name, append(args, "-json")...)
	cmd.Stderr = os.Stderr
	events, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	report(os.Stdout, events)
	return cmd.Wait()
}

// event is a line of `go test -json`; see `go doc test2json`.
type event struct{ Action, Package, Test, Output string }

func report(w io.Writer, events io.Reader) {
	held := map[string][]event{}  // by package: the output of all but the tests that have passed or were skipped
	ended := map[[2]string]bool{} // by package and test: it has printed its result
	for r := bufio.NewReader(events); ; {
		line, err := r.ReadBytes('\n')
		var e event
		switch {
		case json.Unmarshal(line, &e) != nil:
			fmt.Fprintf(w, "%s", line)
		case e.Action == "build-output":
			fmt.Fprint(w, e.Output)
		case e.Action == "output" && !strings.HasPrefix(e.Output, "=== "):
			if key := [2]string{e.Package, e.Test}; ended[key] {
				e.Test = "" // go test files the panic of a timeout under the test that ended last
			} else {
				ended[key] = strings.HasPrefix(e.Output, "--- PASS") || strings.HasPrefix(e.Output, "--- SKIP")
			}
			held[e.Package] = append(held[e.Package], e)
		case e.Action == "run":
			delete(ended, [2]string{e.Package, e.Test}) // with -count, it runs again
		case e.Action == "pass", e.Action == "skip", e.Action == "fail":
			held[e.Package] = end(w, e, held[e.Package])
		}

		if err != nil {
			return
		}
	}
}

// end reports the end of a test or package, and returns the output that is still held.
func end(w io.Writer, e event, held []event) []event {
	var own []string
	for _, h := range held {
		if h.Test == e.Test || e.Action == "fail" && e.Test == "" { // with the tests that a crash has interrupted
			own = append(own, h.Output)
		}
	}

	switch {
	case e.Action == "fail":
		fmt.Fprint(w, strings.Join(own, ""))
	case e.Action == "pass" && e.Test == "" && len(own) > 0:
		fmt.Fprint(w, own[len(own)-1])
	case e.Action == "skip" && e.Test != "":
		if reason := own[max(len(own)-2, 0)]; !strings.Contains(reason, "WAXWING_SUITE=") {
			fmt.Fprintf(w, "SKIP %s %s: %s\n", strings.TrimPrefix(e.Package, module), e.Test, strings.TrimSpace(reason))
		}
	}

	return slices.DeleteFunc(held, func(h event) bool { return h.Test == e.Test })
}
