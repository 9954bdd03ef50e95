package architecture_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// In this Makefile, each part notes that it has run. A file in the ignored folder bin can add commands to it.
const partsMakefile = `
a b c:
	@echo $@ >>bin/runs
	@test ! -e bin/$@ || sh -e bin/$@
`

// checkout is a repository with three parts and two Go packages.
type checkout struct {
	t   *testing.T
	dir string
	env []string
}

func newCheckout(t *testing.T) *checkout {
	c := &checkout{t: t, env: append(os.Environ(), "SCRIPTS="+script(t, "."))}
	c.dir = write(t, map[string]string{"Makefile": partsMakefile, ".gitignore": "/bin/", "bin/runs": "",
		"go.mod": "module m", "x/x_test.go": "package x", "y/y_test.go": "package y"})

	out, err := c.shell("git init && git add . && git -c user.name=t -c user.email=t@t commit --no-gpg-sign -nm first")
	if err != nil {
		t.Fatal(err, out)
	}
	return c
}

func (c *checkout) shell(line string) (string, error) {
	cmd := exec.CommandContext(c.t.Context(), "bash", "-c", "unset $(git rev-parse --local-env-vars); "+line)
	cmd.Dir, cmd.Env = c.dir, c.env
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (c *checkout) set(file, text string) {
	if err := os.WriteFile(filepath.Join(c.dir, file), []byte(text), 0o600); err != nil {
		c.t.Fatal(err)
	}
}

// check runs all parts. It compares what has run, whether the check has passed, and its output with a pattern.
func (c *checkout) check(wantRuns string, wantPass bool, pattern string) {
	c.t.Helper()
	c.set("bin/runs", "")

	out, err := c.shell(`CHECK_PID=$$ TMPDIR=$PWD/bin exec "$SCRIPTS/parts" --remember bin/memory a b c`)
	noted, _ := os.ReadFile(filepath.Join(c.dir, "bin/runs"))
	runs := strings.Join(strings.Fields(string(noted)), " ")

	if runs != wantRuns || (err == nil) != wantPass || !regexp.MustCompile(pattern).MatchString(out) {
		c.t.Fatalf("ran %q with the error %v, want %q, passing %t, and %s in:\n%s", runs, err, wantRuns, wantPass, pattern,
			out)
	}
}

const stopTheCheck = "kill -9 $CHECK_PID; while kill -0 $CHECK_PID 2>/dev/null; do :; done"

func TestPartsResumeAfterAStop(t *testing.T) {
	c := newCheckout(t)
	c.set("bin/a", "echo SKIP p TestX: needs root")
	c.set("bin/b", stopTheCheck)
	c.check("a b", false, ``)

	commit, _ := c.shell("git rev-parse HEAD")
	c.set("bin/b", "")
	c.check("b c", true, `(?s)results for commit `+commit[:12]+`,.*`+
		`\na +passed +\d+ s, remembered [^\n]*\n +SKIP p TestX: needs root\n`+
		`b +passed +\d+ s, resumed after a stop\nc +passed +\d+ s\n$`)
	c.check("", true, `c +passed .* remembered`)
}

func TestPartsFailDespiteASecondTry(t *testing.T) {
	c := newCheckout(t)
	c.set("bin/a", "false")
	c.set("bin/c", "echo '--- FAIL: TestX'; "+stopTheCheck)
	c.check("a b c", false, ``)

	c.set("bin/a", "")
	c.set("bin/c", "")
	c.check("a c", false, `a +passed .* only on try 2\nb +passed +\d+ s, remembered .*\n`+
		`c +passed .* only on try 2\n +--- FAIL: TestX\nFAILED: a c\n$`)
}

func TestPartsRunAgainAfterAChange(t *testing.T) {
	c := newCheckout(t)
	c.set("bin/c", "false")
	c.check("a b c", false, `FAILED: c\n$`)

	c.set("bin/c", "")
	c.set("new.go", "")
	c.check("c a b", true, `(?s)with uncommitted changes.*c +passed +\d+ s\n$`)

	c.env = append(c.env, "STAGES=some")
	c.check("a b c", true, `\nwith STAGES=some\n`)

	// This is what `go env -w` writes.
	c.set("bin/goenv", "GOFLAGS=-short")
	c.env = append(c.env, "GOFLAGS=", "GOENV="+filepath.Join(c.dir, "bin/goenv"))
	c.check("a b c", true, `\nwith GOFLAGS=.*-short`)
}

func TestPartsRememberNoFalseSuccess(t *testing.T) {
	c := newCheckout(t)
	c.env = append(c.env, "MAKEFLAGS=i")
	c.set("bin/a", "echo SKIP a: no engine")
	c.set("bin/b", "false")
	c.set("bin/c", "echo module edited >go.mod")
	c.check("a b c", false, `files have changed while c ran`)

	c.set("go.mod", "module m")
	c.set("bin/c", "")
	c.check("b a c", false, `FAILED: b\n$`)
}

func TestLongPartsResumeByPackageAndStep(t *testing.T) {
	c := newCheckout(t)
	c.set("bin/a", `"$SCRIPTS/step" one sh -c 'echo one >>bin/runs'; "$SCRIPTS/packages" ./... sh bin/test`)
	c.set("bin/test", `echo "$@" >>bin/runs; printf 'ok  \tm/x\t1s\n'; `+stopTheCheck)
	c.check("a one m/x m/y", false, ``)

	c.set("bin/test", `echo "$@" >>bin/runs`)
	c.check("a m/y b c", true, ``)

	c.set("x/x_test.go", "package x // changed")
	c.check("a one m/x m/y b c", true, ``)
}

func TestAStepThatPassedAfterAnEditRunsAgain(t *testing.T) {
	const step = `"$SCRIPTS/step" one grep -q edited go.mod; `

	c := newCheckout(t)
	c.set("bin/a", "echo module edited >go.mod; "+step+stopTheCheck)
	c.check("a", false, `ok  \tone`)

	c.set("go.mod", "module m")
	c.set("bin/a", step)
	c.check("a b c", false, `FAILED: a\n$`)
}

func TestPartsRunInTwoQueues(t *testing.T) {
	// Neither a nor c can end before the other has begun.
	c := newCheckout(t)
	c.set("bin/a", "echo hello >bin/pipe")
	c.set("bin/c", "cat bin/pipe; false")

	out, err := c.shell(`mkfifo bin/pipe; "$SCRIPTS/parts" --remember bin/memory --beside c a b c`)
	want := regexp.MustCompile(`(?s)\[c\] hello\n.*\na +passed .*\nb +passed .*\nc +FAILED .*\nFAILED: c\n$`)
	if err == nil || !want.MatchString(out) {
		t.Errorf("got %v, want a failure and %s in:\n%s", err, want, out)
	}
}
