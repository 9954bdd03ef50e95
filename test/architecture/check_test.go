package architecture_test

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// write creates files in a new folder, and returns its path.
func write(t *testing.T, files map[string]string) string {
	dir := t.TempDir()
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// script returns the path of a script in .ci, or skips the test if that could not run.
func script(t *testing.T, name string) string {
	suite.Need(t, suite.Check)
	for _, program := range []string{"bash", "make", "git"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip(program, " is not installed")
		}
	}

	path, err := filepath.Abs(filepath.Join(root, ".ci", name))
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// TestPartsGoOnAfterAFailure: .ci/parts runs every part, ends with the result of each, and fails if one has.
func TestPartsGoOnAfterAFailure(t *testing.T) {
	dir := write(t, map[string]string{"Makefile": "bad:\n\t@false\ngood:\n\t@true\n" +
		"absent:\n\t@echo SKIP absent: no engine\npartial:\n\t@echo SKIP p TestX: needs root\n"})
	for parts, want := range map[string]string{
		"bad good absent partial": `bad +FAILED .*\ngood +passed .*\nabsent +skipped .*no engine\n` +
			`partial +passed .*\n +SKIP p TestX: needs root\nFAILED: bad\n$`,
		"good absent": `good +passed .*\nabsent +skipped .*no engine\n$`,
	} {
		cmd := exec.Command("bash", append([]string{script(t, "parts")}, strings.Fields(parts)...)...)
		cmd.Dir, cmd.Env = dir, []string{"PATH=" + os.Getenv("PATH")}
		out, err := cmd.CombinedOutput()
		if (err != nil) != strings.Contains(parts, "bad") || !regexp.MustCompile(want).Match(out) {
			t.Errorf("%s: %v, and\n%s\nwant %s", parts, err, out, want)
		}
	}
}

// TestReportShowsFailuresAndSkips: test/harness/report hides only what has passed, or belongs to a later suite.
func TestReportShowsFailuresAndSkips(t *testing.T) {
	suite.Need(t, suite.Check)
	dir := write(t, map[string]string{"go.mod": "module p", "p_test.go": `package p
		import "testing"
		func TestPasses(t *testing.T) { t.Log("hidden") }
		func TestLater(t *testing.T) { t.Skip("hidden: WAXWING_SUITE=full runs it") }
		func TestSkips(t *testing.T) { t.Log("hidden"); t.Skip("needs root") }
		func TestFails(t *testing.T) { t.Run("row", func(t *testing.T) { t.Error("got 1") }) }
		func TestCrashes(t *testing.T) { go panic("crash"); select {} }`})

	out, err := exec.Command("go", "run", "../harness/report", "go", "test", "-C", dir, "-vet=off").CombinedOutput()
	want := regexp.MustCompile(`(?s)^SKIP p TestSkips: [^\n]*needs root\n.*got 1.*--- FAIL: TestFails/row.*panic: crash` +
		`.*\nFAIL\tp\t`)
	if err == nil || !want.Match(out) || strings.Contains(string(out), "hidden") {
		t.Errorf("%v, and\n%s\nwant a failure, and %s", err, out, want)
	}
}

// TestMakefileNamesWhatExists: go test passes if -run names no test.
func TestMakefileNamesWhatExists(t *testing.T) {
	tests := strings.Join(slices.Collect(maps.Values(maps.Collect(files(t, "*_test.go")))), "")
	names := regexp.MustCompile(`\bTest\w+`).FindAllString(maps.Collect(files(t, "Makefile"))["Makefile"], -1)
	for _, name := range names {
		if !strings.Contains(tests, "\nfunc "+name+"(") {
			t.Errorf("the Makefile names %s, which does not exist", name)
		}
	}
	if len(names) < 5 {
		t.Errorf("only %d names found", len(names))
	}
}

func TestWorkflowsRunEveryPart(t *testing.T) {
	words := func(file, pattern string) (list []string) {
		for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(maps.Collect(files(t, file))[file], -1) {
			list = append(list, regexp.MustCompile(`[\w-]+`).FindAllString(m[1], -1)...)
		}
		slices.Sort(list)
		return slices.Compact(list)
	}

	for _, check := range []string{"full", "nightly"} {
		want := words("Makefile", `\n`+strings.ToUpper(check)+` +[:+]=(.*)`)
		got := words(".github/workflows/"+check+".yml", `(?:part: |PARTS=)(\[[^]]*|[\w-]+)`)
		if len(want) == 0 || !slices.Equal(got, want) {
			t.Errorf("the workflow %s runs %v, want %v", check, got, want)
		}
	}
}

// TestFlakesFindsARareFailure: .ci/flakes repeats exactly the tests that sleep, also through a helper, and reports a
// test that fails only once.
func TestFlakesFindsARareFailure(t *testing.T) {
	flakes := script(t, "flakes")
	suite.Need(t, suite.Full)

	const tests = `package p
		import ("os"; "testing"; "testing/synctest"; "time")
		func pause(t *testing.T) { synctest.Test(t, func(*testing.T) { <-time.After(time.Minute) }) }
		func TestSkipped(t *testing.T) { t.Skip(); pause(t) }
		func TestAwake(t *testing.T) {}
		func TestThirdRunFails(t *testing.T) {
			pause(t)
			runs, _ := os.ReadFile("runs")
			os.WriteFile("runs", append(runs, 'x'), 0o600)
			if len(runs) == 2 { t.Error("bad luck") }
		}`

	for mode, want := range map[string]string{
		"sleepers": `(?s)^[^\n]*shuffle.*bad luck.*\nFAIL\t\./p TestThirdRunFails\t\d+s\n$`,
		"shuffled": `(?s)^ok  \trun 1, beside 0 .*\nok  \trun 2, beside 2 .*bad luck.*\nFAIL\trun 3, .*\nok  \trun 4, `,
	} {
		cmd := exec.Command("bash", flakes, mode, "4")
		cmd.Dir = write(t, map[string]string{"go.mod": "module m\ngo 1.26", "p/p_test.go": tests})
		cmd.Env = append(os.Environ(), "PART_LOG=")

		out, err := cmd.CombinedOutput()
		if err == nil || !regexp.MustCompile(want).Match(out) || regexp.MustCompile("TestAwake|TestSkipped").Match(out) {
			t.Errorf("%s: %v, and\n%s\nwant a failure, and %s", mode, err, out, want)
		}
	}
}
