package mutant

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

// Verdict is what a run of a mutant's test showed.
type Verdict string

// Verdicts. A test must be Green without the fault, and Red with it.
const (
	Green   Verdict = "green"
	Red     Verdict = "red"     // the test itself failed
	Broken  Verdict = "broken"  // it panicked, or ran out of time
	Skipped Verdict = "skipped" // the machine lacks what the test needs
	Missing Verdict = "missing" // there is no such test
)

// Runner checks mutants, one at a time. It builds each package without a fault once.
type Runner struct {
	Root string // of the project; nothing in it is changed
	Dir  string // an empty folder for test binaries and patched files
}

// Check runs the mutant's test without the fault and with it. An error says why the mutant was not caught, with the
// output of the test.
func (r *Runner) Check(ctx context.Context, m *Mutant) error {
	original := filepath.Join(r.Dir, m.Package, "original.test")
	if _, err := os.Stat(original); err != nil {
		if err := r.build(ctx, m, original); err != nil {
			return err
		}
	}

	if err := r.expect(ctx, m, original, Green); err != nil {
		return fmt.Errorf("without the fault %w", err)
	}

	overlay, err := m.overlay(ctx, r.Root, filepath.Join(r.Dir, m.File))
	if err != nil {
		return err
	}

	mutated := filepath.Join(r.Dir, "mutated.test")
	if err := r.build(ctx, m, mutated, "-overlay", overlay); err != nil {
		return err
	}
	if err := r.expect(ctx, m, mutated, Red); err != nil {
		return fmt.Errorf("with the fault %w", err)
	}
	return nil
}

// build makes the test binary of the mutant's package. Compiling takes longer than testing, so the project's own
// packages are compiled without inlining and debug information. Dependencies come from the ordinary build cache.
func (r *Runner) build(ctx context.Context, m *Mutant, binary string, flags ...string) error {
	args := append([]string{"test", "-c", "-vet=off", "-gcflags=./...=-l -dwarf=false", "-ldflags=-s", "-o", binary},
		flags...)
	cmd := exec.CommandContext(ctx, "go", append(args, m.Package)...)
	cmd.Dir = r.Root
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build %s: %w:\n%s", m.Package, err, out)
	}
	return nil
}

// expect runs the mutant's test in a test binary and compares the verdict.
func (r *Runner) expect(ctx context.Context, m *Mutant, binary string, want Verdict) error {
	cmd := exec.CommandContext(ctx, binary, "-test.v", "-test.failfast", "-test.timeout=5m", "-test.run", m.pattern())
	cmd.Dir = filepath.Join(r.Root, m.Package)
	cmd.Env = append(cmd.Environ(), "WAXWING_SUITE="+cmp.Or(m.Suite, "check"))
	out, err := cmd.CombinedOutput()
	if got := m.judge(string(out), err); got != want {
		return fmt.Errorf("%s %s is %s:\n%s", m.Package, m.Test, got, out)
	}
	return nil
}

// pattern matches the test and nothing else.
func (m *Mutant) pattern() string {
	parts := strings.Split(m.Test, "/")
	for i, p := range parts {
		parts[i] = "^" + regexp.QuoteMeta(p) + "$"
	}
	return strings.Join(parts, "/")
}

var panicked = regexp.MustCompile(`(?m)^(panic:|fatal error:|SIG[A-Z]+:)`)

// judge reads the output of go test.
func (m *Mutant) judge(out string, err error) Verdict {
	said := func(what string) bool {
		return regexp.MustCompile(`(?m)^\s*--- ` + what + `: ` + regexp.QuoteMeta(m.Test) + ` \(`).MatchString(out)
	}
	switch {
	case m.Signal != "" && err != nil && strings.Contains(out, "[signal "+m.Signal+":"):
		return Red
	case panicked.MatchString(out):
		return Broken
	case said("SKIP"):
		return Skipped
	case said("FAIL") && err != nil:
		return Red
	case said("PASS") && err == nil:
		return Green
	case err == nil:
		return Missing
	}

	return Broken
}
